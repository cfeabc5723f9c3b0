"""Queues: their jobs, rates, limits and pauses."""

from awa.queues.read import Backlog, Flow, QueueStatus, backlog_query, flow, status, whole_backlog

__all__ = ["Backlog", "Flow", "QueueStatus", "backlog_query", "flow", "status", "whole_backlog"]

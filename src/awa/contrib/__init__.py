"""Integrations with Celery, Django, Starlette, FastAPI, OpenTelemetry and Sentry."""

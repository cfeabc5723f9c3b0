"""Awa with the canonical storage."""

import awa_runner
import protocol

awa_runner.storage = "canonical"
awa_runner.unfinished = "awa_canonical_unfinished"

if __name__ == "__main__":
    protocol.run(awa_runner.COMMANDS)

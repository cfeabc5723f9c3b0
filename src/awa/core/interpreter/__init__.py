"""Every use of CPython's internals. Each is checked before its first use, and has a fallback."""

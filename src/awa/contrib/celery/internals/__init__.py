"""Every use of Celery's and kombu's internals. Check this package for each new Celery version."""

"""Run a Celery application on Awa."""

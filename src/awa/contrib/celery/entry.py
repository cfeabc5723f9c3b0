"""Register the scheme `awa://` with kombu.

kombu has no entry point for transports. It loads those for serializers when it is imported, before
it reads any URL, so this module is listed as a serializer that can't encode or decode anything.
Every program that imports kombu loads it, so it must import nothing else.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.setdefault("awa", "awa.contrib.celery.internals.transport:Transport")

NO_SERIALIZER = (None, None, "application/x-awa")

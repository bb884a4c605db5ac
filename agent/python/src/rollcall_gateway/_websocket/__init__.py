"""The client side of an open WebSocket (RFC 6455), shared by devices and callers.

The `websockets` library spends more time on each message than the rest of a call takes. These modules instead parse
all messages of a read together, and write many messages with one system call.
"""

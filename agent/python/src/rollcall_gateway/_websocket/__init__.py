"""The client side of an open WebSocket (RFC 6455), shared by devices and callers.

The per-message overhead of the `websockets` library exceeds the cost of the rest of a call. These
modules instead parse all messages from one socket read together, and write many messages with one
system call.
"""

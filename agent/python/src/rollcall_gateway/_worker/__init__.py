"""Drives the device's state machine with asyncio: provides its connections, timers and handler execution."""

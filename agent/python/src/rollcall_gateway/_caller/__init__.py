"""The caller logic of `Client` and `AsyncClient`.

Retries, failover and stream reconnection are written as generators that perform no I/O. They yield
steps such as "send this request" or "sleep", and each client executes the steps with blocking
sockets or with asyncio.
"""

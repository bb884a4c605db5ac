"""The credentials of a device that enrols and then signs its own tokens.

A new key is stored as `new_key` before it is sent, and becomes `key` once a node has accepted it, so
an interrupted enrolment is repeated with the same key. Enrolment is a step of opening a connection,
and so shares the device's server selection and backoff.

Each handshake corrects the clock. If a node rejects the key for another reason, the next connection
uses a newer key from the store, or enrols again, which repairs a restore from a backup. A key with a
stored session is enrolled unchanged, so that it still matches every other backup. A key without one
is replaced, because a node cannot report that such a key was revoked.

A key that a node reports as revoked is marked in the store, and is never enrolled again. It stops a
running device; a device that is starting may replace it, if it has a token that the cluster accepts
for that.
"""

from __future__ import annotations

import asyncio
import errno
import math
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from enum import Enum, auto
from functools import partial

from .._core import limits
from .._credentials import Tls
from .._exceptions import log, reason
from .._session.messages import CloseCode
from .._worker.connect import KEY_REVOKED, NoCredentials
from .._worker.threads import Threads
from ..enrolment import Enrolment, KeyStore
from .enrol_route import EnrolRoute
from .key_file import KeyFile
from .keys import Key, LastSession, Record, base64url
from .stored_servers import ServerStore

#: Returns the record to store instead of the given one, or None to keep that.
Change = Callable[[Record], Record | None]


class _Verdict(Enum):
    """How the cluster responded to the key."""

    #: The key is accepted, or any rejection has been dealt with.
    ACCEPTED = auto()
    #: A handshake has completed, and the node's first frame may be a rejection.
    PENDING = auto()
    REJECTED = auto()
    REVOKED = auto()


#: Storage errors that pass, for example when a file system is resized or remounted at the first boot.
_TEMPORARY_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO, errno.EMFILE)


class DeviceKey:
    """Issues the tokens of one device. `close` must be called when the device has stopped."""

    def __init__(self, enrolment: Enrolment, namespace: str, device_id: str, tls: Tls) -> None:
        self._identity = {"namespace": namespace or "default", "device_id": device_id}
        self._device = "/".join(self._identity.values())
        self._token = enrolment.token
        self._store: KeyStore
        #: The store for learned addresses, or None if a custom key store has none.
        self.server_store: ServerStore | None
        if enrolment.store is None:
            self._store = file = KeyFile(enrolment.key_dir, self._device)
            self._store_name = str(file.path)
            servers = KeyFile(enrolment.key_dir, self._device, ".servers")
            self.server_store = ServerStore(servers.load, servers.save)
        else:
            self._store, self._store_name = enrolment.store, "the key store"
            load, save = (getattr(enrolment.store, name, None) for name in ("load_servers", "save_servers"))
            self.server_store = ServerStore(load, save) if load and save else None
        # One thread keeps the store's operations in order and off the event loop.
        self._thread = Threads(1)
        self._route = EnrolRoute(tls)
        #: The record whose `key` signs tokens.
        self._record = Record(self._device)
        self._verdict = _Verdict.ACCEPTED
        self._has_attached = self._has_read_token = False
        self._renewed_at = -math.inf

    async def token(self, server: str) -> str:
        """Returns the token for a new connection to `server`, enrolling there first if necessary.

        Raises:
            NoCredentials: The device has no key that it can use.
        """
        if self._record.key is None:
            self._record = await self._update(lambda _: None)
        if self._record.key is None:
            await self._enrol_new_key(server)
        elif self._verdict in (_Verdict.REJECTED, _Verdict.REVOKED) and not await self._adopt_newer_key():
            await (self._replace(server) if self._verdict is _Verdict.REVOKED else self._repair(server))
        self._verdict = _Verdict.ACCEPTED
        return self.sign()

    async def renew(self, server: str) -> str:
        """Returns a token that extends the connection to `server`."""
        # A node repeats its request if it did not accept the previous token, which happens when the
        # local clock has been set since the handshake.
        is_repeated = time.monotonic() - self._renewed_at < limits.RENEWAL_REPEAT
        self._renewed_at = time.monotonic()
        if is_repeated:
            await self._route.read_clock(server)
        return self.sign()

    def handshake_completed(self, date: str) -> None:
        """Corrects the clock from the response's `Date` header."""
        previous_offset = self._route.clock_offset
        self._route.set_clock(date)
        explains_rejection = abs(self._route.clock_offset - previous_offset) > limits.CLOCK_SKEW
        self._verdict = _Verdict.ACCEPTED if explains_rejection else _Verdict.PENDING

    def rejected(self) -> None:
        """Records that a node has reported `UNAUTHENTICATED`."""
        if self._verdict is _Verdict.PENDING:
            self._verdict = _Verdict.REJECTED

    async def revoked(self) -> NoCredentials:
        """Records that the key was revoked, and returns the failure to act on."""
        self._verdict = _Verdict.REVOKED
        self._record = record = self._record._replace(is_revoked=True)

        def mark(stored: Record) -> Record | None:
            is_same_key = stored.key is not None and not stored.has_key_other_than(record.key)
            return stored._replace(is_revoked=True) if is_same_key and not stored.is_revoked else None

        try:
            await self._update(mark)
        except NoCredentials as failure:
            log.warning("failed to mark the key of %s as revoked: %s", self._device, failure.message)
        return _revoked() if self._has_attached else NoCredentials(KEY_REVOKED)

    def attached(self, cluster_id: str, epoch: int, resume_token: bytes) -> None:
        """Records a session. Any session of a cluster serves as proof, so only the first one is stored."""
        record, session = self._record, LastSession(cluster_id, epoch, base64url(resume_token))
        self._record = record._replace(session=session)
        self._verdict, self._has_attached = _Verdict.ACCEPTED, True

        def change(stored: Record) -> Record | None:
            is_same_key = stored.key is not None and not stored.has_key_other_than(record.key)
            return stored._replace(session=session) if is_same_key else None

        def log_failure(result: Future[Record]) -> None:
            if error := result.exception():
                log.warning("failed to store the session of %s: %s", self._device, error)

        if record.session is None or record.session.cluster_id != cluster_id:
            self._thread.submit(partial(self._update_blocking, change)).add_done_callback(log_failure)

    def close(self) -> None:
        """Ends the store's thread once it is idle."""
        self._thread.close()

    def sign(self) -> str:
        """Returns a token that is signed with the enrolled key."""
        key = self._record.key
        if key is None:
            raise RuntimeError("the device has not enrolled")
        expiry = time.time() + self._route.clock_offset + limits.SIGNED_TOKEN_LIFE
        return key.sign_token(self._device, expiry, self._record.session)

    async def _adopt_newer_key(self) -> bool:
        """Switches to the stored key if another process has replaced the current one."""
        with suppress(NoCredentials):
            stored = await self._update(lambda _: None)
            if stored.has_key_other_than(self._record.key):
                self._record = stored
                return True
        return False

    async def _repair(self, server: str) -> None:
        """Tries to enrol a rejected key again, or to replace it if it may have been revoked.

        If this fails, the device connects with the old key, because the rejection may have come from
        a node that had not applied the enrolment yet.
        """
        record = self._record
        try:
            if record.key and record.session and not record.is_revoked:
                await self._enrol(server, await self._read_token(), record.key)
                log.info("%s has enrolled its key again", self._device)
            else:
                await self._enrol_new_key(server)
        except NoCredentials as failure:
            log.warning(
                "the cluster rejects the key of %s, which may have been revoked or lost in a restore: %r",
                self._device,
                failure.message if self._token.is_configured else "no enrolment token was given",
            )

    async def _replace(self, server: str) -> None:
        """Replaces a revoked key."""
        if not self._token.is_configured:
            raise _revoked()
        try:
            await self._enrol_new_key(server)
        except NoCredentials as failure:
            if failure.code is CloseCode.UNSPECIFIED:
                raise
            raise _revoked(failure.message) from failure

    async def _enrol_new_key(self, server: str) -> None:
        token, previous = await self._read_token(), self._record.key

        def add_key(stored: Record) -> Record | None:
            # Another process may have stored a key meanwhile, or even enrolled it.
            return None if stored.new_key or stored.has_key_other_than(previous) else stored._replace(new_key=Key())

        record = await self._update(add_key)
        if record.has_key_other_than(previous):
            self._record = record
            return
        if record.new_key is None:
            raise self._store_failure("load() does not return what was saved")
        await self._enrol(server, token, record.new_key)
        enrolled = Record(self._device, record.new_key)
        await self._update(lambda stored: None if stored.has_key_other_than(previous) else enrolled)
        self._record = enrolled
        log.info("%s has enrolled a new key, which is kept in %s", self._device, self._store_name)

    async def _enrol(self, server: str, token: str, key: Key) -> None:
        await self._route.enrol(server, {"token": token, **self._identity, "public_key": key.public})

    async def _read_token(self) -> str:
        try:
            token = await self._token.get_async(limits.TOKEN_TIMEOUT)
        except (OSError, ValueError) as error:
            # A function probably failed because of the network, and a file that was readable before
            # may be in the middle of being replaced.
            is_temporary = self._token.is_function or self._has_read_token
            code = CloseCode.UNSPECIFIED if is_temporary else CloseCode.INVALID
            raise NoCredentials(f"failed to get the enrolment token: {reason(error)}", code) from error
        if token is None:
            raise NoCredentials(
                f"{self._store_name} holds no enrolled key for device {self._device!r}, "
                "and no enrolment token was given",
                CloseCode.INVALID,
            )
        self._has_read_token = True
        return token

    async def _update(self, change: Change) -> Record:
        """Applies `change`, and returns the record that is stored afterwards."""
        result = asyncio.wrap_future(self._thread.submit(partial(self._update_blocking, change)))
        try:
            return await asyncio.wait_for(result, limits.TOKEN_TIMEOUT)
        except asyncio.TimeoutError:
            raise NoCredentials(f"timed out waiting for {self._store_name}") from None

    def _update_blocking(self, change: Change) -> Record:
        store = self._store
        try:
            text = store.load()
            stored = Record.decode(text, self._device)
            changed = change(stored)
            if changed is None:
                return stored
            write = getattr(store, "create", store.save) if text is None else store.save
            write(changed.encode())
            # Read the record back: another process may have created it first, and a key that was
            # not stored must not use up an enrolment token.
            return Record.decode(store.load(), self._device)
        except BaseException as error:
            is_temporary = isinstance(error, OSError) and error.errno in _TEMPORARY_ERRORS
            code = CloseCode.UNSPECIFIED if is_temporary else CloseCode.INVALID
            raise self._store_failure(reason(error), code) from error

    def _store_failure(self, why: str, code: CloseCode = CloseCode.INVALID) -> NoCredentials:
        return NoCredentials(f"cannot keep the device's key in {self._store_name}: {why}", code)


def _revoked(detail: str = "") -> NoCredentials:
    message = f"{KEY_REVOKED}; start the device with a new enrolment token for its exact id"
    return NoCredentials(f"{message} ({detail})" if detail else message, CloseCode.UNAUTHENTICATED, is_final=True)

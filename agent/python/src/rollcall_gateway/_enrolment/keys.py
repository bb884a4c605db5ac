"""Ed25519 keys, the JWTs that a device signs with them, and their stored form.

This is the only module that imports the optional dependency `cryptography`.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode, urlsafe_b64encode
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat


def base64url(data: bytes) -> str:
    """Encodes in URL-safe base64 without padding."""
    return urlsafe_b64encode(data).decode().rstrip("=")


class LastSession(NamedTuple):
    """A session that the device held with its key.

    It proves that the cluster once accepted the key, which lets a node distinguish a revoked key
    from one that was lost in a restore.
    """

    cluster_id: str
    epoch: int
    #: In URL-safe base64.
    resume_token: str


class Key:
    """A key pair. `private` and `public` are the raw keys in base64."""

    def __init__(self, private: str | None = None) -> None:
        """Decodes `private`, or generates a key."""
        if private is None:
            self._key = Ed25519PrivateKey.generate()
        else:
            self._key = Ed25519PrivateKey.from_private_bytes(b64decode(private, validate=True))
        self.private = b64encode(self._key.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())).decode()
        self.public = b64encode(self._key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)).decode()

    def sign_token(self, device: str, expiry: float, session: LastSession | None) -> str:
        """Returns a JWT for `device` (`NAMESPACE/ID`) that expires at the Unix time `expiry`."""
        header = {"alg": "EdDSA", "typ": "JWT", "kid": f"device:{device}"}
        claims: dict[str, Any] = {"aud": "rollcall", "exp": int(expiry)}
        if session:
            claims["session"] = {"epoch": session.epoch, "resume_token": session.resume_token}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{base64url(self._key.sign(signed.encode()))}"


class Record(NamedTuple):
    """What a device stores about its key."""

    #: `NAMESPACE/ID`.
    device: str
    #: The key that the cluster has accepted.
    key: Key | None = None
    #: A key whose enrolment is not confirmed yet.
    new_key: Key | None = None
    #: A session that was opened with `key`.
    session: LastSession | None = None
    #: True if a node has reported `key` as revoked.
    is_revoked: bool = False

    def has_key_other_than(self, key: Key | None) -> bool:
        """Returns True if the record has an enrolled key that differs from `key`."""
        return self.key is not None and (key is None or self.key.public != key.public)

    def encode(self) -> str:
        """Returns the record as JSON."""
        fields = {
            "device": self.device,
            "key": self.key and self.key.private,
            "new_key": self.new_key and self.new_key.private,
            "session": self.session and self.session._asdict(),
            "is_revoked": self.is_revoked,
        }
        return json.dumps({name: value for name, value in fields.items() if value}, indent=2) + "\n"

    @classmethod
    def decode(cls, text: str | None, device: str) -> Record:
        """Parses the stored record of `device`. Errors never quote `text`, which contains a private key.

        Raises:
            ValueError: The record is malformed or belongs to another device.
        """
        if text is None:
            return cls(device)
        try:
            fields = json.loads(text)
            key, new_key = (Key(fields[name]) if fields.get(name) else None for name in ("key", "new_key"))
            session = LastSession(**fields["session"]) if "session" in fields else None
            record = cls(fields["device"], key, new_key, session, bool(fields.get("is_revoked")))
        except (ValueError, TypeError, KeyError, AttributeError):
            record = None
        if record is None or not (record.key or record.new_key):
            raise ValueError(
                "its content is not a device key of this package; restore it, or delete it and enrol again"
            )
        if record.device != device:
            raise ValueError(f"it holds the key of device {record.device!r}")
        return record

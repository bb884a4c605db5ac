"""Enrolment: a device registers a key of its own, and then signs its own tokens."""

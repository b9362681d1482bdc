"""Carries commands to the master of a key, and brings back replies and messages."""

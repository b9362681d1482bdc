"""The life of a lock, for threads and asyncio alike."""

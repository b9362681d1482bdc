package redislock

// HasRequests reports whether any request still waits or holds.
func (c *Client) HasRequests() bool { return !c.router.listeners.isEmpty() }

// WakeAll acts like a message for each request.
func (c *Client) WakeAll() { c.router.listeners.wakeAll() }

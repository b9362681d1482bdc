"""The commands that LOCK.GUARD runs as reads. Of MEMORY, the module accepts only USAGE."""

_READS = """
arcount arget argetrange argrep arinfo arlastitems arlen armget arnext arop arscan bitcount bitfield_ro bitpos
bitrangeintarray digest dump exists expiretime geodist geohash geopos georadius_ro georadiusbymember_ro geosearch get
getbit getrange hexists hexpiretime hget hgetall hkeys hlen hmget hpexpiretime hpttl hrandfield hscan hstrlen httl
hvals lcs lindex llen lpos lrange memory mget object pexpiretime pfcount phget phgetall phmget phpathcount
phpathexists phpathscan phprefixes phscan pttl scard sdiff sdiffcard sexpiretime sinter sintercard sismember smembers
smismember sort_ro spexpiretime spttl srandmember sscan strlen sttl substr sunion sunioncard touch ttl type xinfo xlen
xpending xrange xrevrange zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex
zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
"""
_NAMES = frozenset(_READS.split())


def is_read(name: object) -> bool:
    """An unknown command counts as a write."""
    text = name.decode(errors="replace") if isinstance(name, bytes) else str(name)
    return text.lower() in _NAMES

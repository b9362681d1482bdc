/** The commands that LOCK.GUARD runs as reads. Of MEMORY, the module accepts only USAGE. */
const READS = `
  arcount arget argetrange argrep arinfo arlastitems arlen armget arnext arop arscan bitcount bitfield_ro bitpos
  bitrangeintarray digest dump exists expiretime geodist geohash geopos georadius_ro georadiusbymember_ro geosearch
  get getbit getrange hexists hexpiretime hget hgetall hkeys hlen hmget hpexpiretime hpttl hrandfield hscan hstrlen
  httl hvals lcs lindex llen lpos lrange memory mget object pexpiretime pfcount phget phgetall phmget phpathcount
  phpathexists phpathscan phprefixes phscan pttl scard sdiff sdiffcard sexpiretime sinter sintercard sismember
  smembers smismember sort_ro spexpiretime spttl srandmember sscan strlen sttl substr sunion sunioncard touch ttl type
  xinfo xlen xpending xrange xrevrange zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange
  zrangebylex zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
`.trim().split(/\s+/);
const NAMES = new Set(READS);

/** An unknown command counts as a write. */
export function isRead(name: string): boolean {
  return NAMES.has(name.toLowerCase());
}

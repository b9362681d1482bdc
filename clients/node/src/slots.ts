// The slots of a cluster.

const SLOTS = 16384;
/** That of the CRC-16 with which a cluster maps keys to slots. */
const POLYNOMIAL = 0x1021;

/** Only the first braces of a key can be its hash tag. If they are empty, the whole key counts. */
export function slotOf(key: string): number {
  const tag = /^[^{]*\{([^}]+)\}/.exec(key)?.[1];
  let crc = 0;
  for (const byte of Buffer.from(tag ?? key)) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = crc & 0x8000 ? (crc << 1) ^ POLYNOMIAL : crc << 1;
  }
  return crc & (SLOTS - 1);
}

/** For each slot, the lowest number up to `lastTag` that hashes to it, or 0. Only a cluster needs this table. */
let tags: Uint32Array | undefined;
let lastTag = 0;

/** Finds a number whose digits hash to this slot. Not every key can be a hash tag. */
export function tagOf(slot: number): number {
  tags ??= new Uint32Array(SLOTS);
  while (!tags[slot]) {
    lastTag++;
    const itsSlot = slotOf(String(lastTag));
    if (!tags[itsSlot]) tags[itsSlot] = lastTag;
  }
  return tags[slot];
}

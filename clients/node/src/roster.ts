// Collections whose members soon leave again.
//
// A Set or a Map would double the cost of a lock. Its old tables keep former members until a full garbage collection, so
// each short-lived request would be copied to the old generation, with all that it refers to.

/** The membership of one value. It is empty after the value has left. */
export class Place<T> {
  next: Place<T> | undefined = undefined;
  isIndexed = false;

  constructor(public value: T | undefined, public previous: Place<T> | undefined) {}
}

/** A list in the order of addition. */
export class Roster<T> {
  size = 0;
  protected last: Place<T> | undefined = undefined;

  add(value: T): Place<T> {
    const place = new Place(value, this.last);
    if (this.last) this.last.next = place;
    this.last = place;
    this.size++;
    return place;
  }

  /** Returns whether the value was still there. */
  delete(place: Place<T> | undefined): boolean {
    if (!place?.value) return false;
    const { previous, next } = place;
    if (previous) previous.next = next;
    if (next) next.previous = previous;
    else this.last = previous;
    place.value = undefined;
    place.previous = undefined;
    place.next = undefined;
    this.size--;
    return true;
  }

  clear(): void {
    while (this.last) this.delete(this.last);
  }

  /** Returns a copy, so the caller may change the roster meanwhile. */
  values(): T[] {
    const values: T[] = [];
    for (let place = this.last; place; place = place.previous) values.push(place.value as T);
    return values.reverse();
  }
}

/** Also finds its members by a key. Most leave before anybody looks, so only a search adds them to the index. */
export class IndexedRoster<K, T> extends Roster<T> {
  /** No list is empty. */
  private readonly index = new Map<K, Place<T>[]>();

  constructor(private readonly keyOf: (value: T) => K) {
    super();
  }

  find(key: K): T[] {
    for (let place = this.last; place && !place.isIndexed; place = place.previous) {
      place.isIndexed = true;
      const itsKey = this.keyOf(place.value as T);
      const places = this.index.get(itsKey);
      if (places) places.push(place);
      else this.index.set(itsKey, [place]);
    }
    return this.index.get(key)?.map(({ value }) => value as T) ?? [];
  }

  override delete(place: Place<T> | undefined): boolean {
    if (place?.value && place.isIndexed) {
      const key = this.keyOf(place.value);
      const places = this.index.get(key) as Place<T>[];
      if (places.length === 1) this.index.delete(key);
      else places.splice(places.indexOf(place), 1);
    }
    return super.delete(place);
  }
}

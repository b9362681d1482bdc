package redislock

import (
	"encoding"
	"fmt"
	"net"
	"reflect"
	"time"
)

// freeze returns a copy of a command that go-redis can encode, and that shares no memory with the caller. A bad word
// would otherwise fail a whole batch. And a lane can still be writing when the caller has left.
func freeze(words []any) ([]any, error) {
	frozen := make([]any, len(words))
	for index, word := range words {
		var err error
		if frozen[index], err = freezeWord(word); err != nil {
			return nil, err
		}
	}
	return frozen, nil
}

// freezeWord accepts the types that go-redis accepts.
func freezeWord(word any) (any, error) {
	switch value := word.(type) {
	case nil, string, bool, float32, float64, time.Time, time.Duration,
		int, int8, int16, int32, int64, uint, uint8, uint16, uint32, uint64, uintptr:
		return word, nil
	case *string, *bool, *float32, *float64, *time.Time, *time.Duration,
		*int, *int8, *int16, *int32, *int64, *uint, *uint8, *uint16, *uint32, *uint64, *uintptr:
		if pointer := reflect.ValueOf(word); !pointer.IsNil() {
			return pointer.Elem().Interface(), nil
		}
		return word, nil
	case []byte:
		return string(value), nil
	case net.IP:
		return string(value), nil
	case encoding.BinaryMarshaler:
		bytes, err := value.MarshalBinary()
		return string(bytes), err
	}
	return nil, fmt.Errorf("%s %T (implement encoding.BinaryMarshaler)", cannotEncode, word)
}

package redislock

import (
	"strconv"
	"strings"
	"sync"
)

const (
	slots = 16384
	// polynomial is that of the CRC-16 with which a cluster maps keys to slots.
	polynomial = 0x1021
)

// tagFor returns a hash tag with the cluster slot of key. The key itself may be too long for a channel, or contain "}".
func tagFor(key string) string {
	number := tags()[slot(key)]
	return "{" + strconv.Itoa(int(number)) + "}"
}

// tags returns, for each slot, a number whose digits hash to that slot.
var tags = sync.OnceValue(func() *[slots]int32 {
	var tags [slots]int32
	missing := slots
	for number := int32(1); missing > 0; number++ {
		index := slot(strconv.Itoa(int(number)))
		if tags[index] == 0 {
			tags[index] = number
			missing--
		}
	}
	return &tags
})

// slot returns the cluster slot of a key, which is a CRC-16 of the key or its hash tag. go-redis does not export it.
func slot(key string) uint16 {
	_, rest, _ := strings.Cut(key, "{")
	tag, _, isClosed := strings.Cut(rest, "}")
	if isClosed && tag != "" {
		key = tag
	}
	var crc uint16
	for i := range len(key) {
		crc ^= uint16(key[i]) << 8
		for range 8 {
			topBit := crc >> 15
			crc <<= 1
			crc ^= topBit * polynomial
		}
	}
	return crc % slots
}

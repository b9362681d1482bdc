module github.com/redis-lock/redis-lock/benches/packages/go

go 1.27.0

require (
	github.com/bsm/redislock v0.10.0
	github.com/redis-lock/redis-lock/clients/go v0.0.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/redis/rueidis v1.0.80
	golang.org/x/sys v0.51.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
)

replace github.com/redis-lock/redis-lock/clients/go => ../../../clients/go

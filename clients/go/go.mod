module seqsvr

go 1.26.0

// Some earlier versions silently drop messages of a subscription.
require github.com/redis/go-redis/v9 v9.20.1

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.11.0 // indirect
)

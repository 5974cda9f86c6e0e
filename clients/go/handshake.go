package seqsvr

import (
	"sync"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// handshakeLock orders the Clients that are created on one Redis client at the same time.
var handshakeLock sync.Mutex

// skipMaintenanceHandshake turns off the maintenance notifications that seqsvr would refuse. go-redis does that itself
// after the refusal, but each Conn has its own lock for the options that all share, so concurrent handshakes race.
func skipMaintenanceHandshake(rdb *redis.Client) {
	handshakeLock.Lock()
	defer handshakeLock.Unlock()
	// WithTimeout copies the options under the lock of rdb, whose own first handshake may have changed them.
	config := rdb.WithTimeout(0).Options().MaintNotificationsConfig
	if config != nil && config.Mode == maintnotifications.ModeAuto {
		rdb.Options().MaintNotificationsConfig.Mode = maintnotifications.ModeDisabled
	}
}

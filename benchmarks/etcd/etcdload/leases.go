package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const leaseSeconds = 10

// holdLeases grants all leases at once, each with a key, and lets the client keep them alive.
// A lease has failed if the client gave it up or its key is gone. Times are those of the grants.
func holdLeases(ctx context.Context, pool []*clientv3.Client) {
	var lost int64
	var done sync.WaitGroup
	took := make([][]int64, *clients)
	began := time.Now()
	for who := range took {
		done.Add(1)
		go func(who int) {
			defer done.Done()
			c := pool[who%len(pool)]
			granted, err := c.Grant(ctx, leaseSeconds)
			stopIf(err)
			took[who] = []int64{int64(time.Since(began))}
			if !holds(ctx, c, granted.ID, key(*first+who)) {
				atomic.AddInt64(&lost, 1)
			}
		}(who)
	}
	done.Wait()
	report(time.Since(began), took, lost)
}

func holds(ctx context.Context, c *clientv3.Client, lease clientv3.LeaseID, key string) bool {
	renewals, err := c.KeepAlive(ctx, lease)
	stopIf(err)
	if _, err := c.Put(ctx, key, "", clientv3.WithLease(lease)); err != nil {
		return false
	}
	end := time.After(*hold)
	for {
		select {
		case _, open := <-renewals:
			if !open {
				return false
			}
		case <-end:
			found, err := c.Get(ctx, key)
			stopIf(err)
			return len(found.Kvs) == 1
		}
	}
}

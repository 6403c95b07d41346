package main

import (
	"context"
	"errors"
	"net"

	"github.com/redis/go-redis/v9"
)

// sentinel keeps the numbers in a set of Redis. A write counts as acknowledged once a replica has it too.
type sentinel struct{}

const redisKey = "writes"

type redisConnection struct{ client *redis.Client }

func redisOptions(address string) *redis.Options {
	return &redis.Options{Addr: address, MaxRetries: -1, DialerRetries: 1, ContextTimeoutEnabled: true, Protocol: 2}
}

// connect asks the member's Sentinel for the primary.
func (sentinel) connect(ctx context.Context, member string, _ bool) (connection, error) {
	client := redis.NewSentinelClient(redisOptions(member + ":26379"))
	defer client.Close()
	primary, err := client.GetMasterAddrByName(ctx, "db").Result()
	if err != nil {
		return nil, err
	}
	return redisConnection{redis.NewClient(redisOptions(net.JoinHostPort(primary[0], primary[1])))}, nil
}

func (c redisConnection) write(ctx context.Context, number string) error {
	pipeline := c.client.Pipeline() // WAIT is about the writes of its own connection
	pipeline.SAdd(ctx, redisKey, number)
	replicas := pipeline.Do(ctx, "WAIT", 1, timeout.Milliseconds())
	if _, err := pipeline.Exec(ctx); err != nil {
		return err
	}
	if replicas.Val() == int64(0) {
		return errors.New("no replica has the write")
	}
	return nil
}

func (c redisConnection) close() { _ = c.client.Close() } // its writes have ended

func (sentinel) position(ctx context.Context, member string) (int64, error) {
	client := redis.NewClient(redisOptions(member + ":6379"))
	defer client.Close()
	return client.SCard(ctx, redisKey).Result()
}

func (sentinel) read(ctx context.Context, members []string) (copies []numbers, err error) {
	for _, member := range members {
		client := redis.NewClient(redisOptions(member + ":6379"))
		list, err := client.SMembers(ctx, redisKey).Result()
		if err := errors.Join(err, client.Close()); err != nil {
			return nil, err
		}
		held := numbers{}
		for _, number := range list {
			held[number] = true
		}
		copies = append(copies, held)
	}
	return copies, nil
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/nats-io/nats.go"
)

// jetStream keeps each number as a message of a stream with three replicas.
type jetStream struct{}

// stream is also the subject of its messages.
const stream = "writes"

type natsConnection struct {
	conn *nats.Conn
	js   nats.JetStreamContext
}

func dialNATS(member string) (natsConnection, error) {
	conn, err := nats.Connect(member, nats.NoReconnect(), nats.Timeout(timeout))
	if err != nil {
		return natsConnection{}, err
	}
	js, err := conn.JetStream()
	if err != nil {
		conn.Close()
	}
	return natsConnection{conn, js}, err
}

func (jetStream) connect(ctx context.Context, member string, create bool) (connection, error) {
	c, err := dialNATS(member)
	if err != nil || !create {
		return c, err
	}
	config := &nats.StreamConfig{Name: stream, Storage: nats.FileStorage, Replicas: 3}
	if _, err := c.js.AddStream(config, nats.Context(ctx)); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c natsConnection) write(ctx context.Context, number string) error {
	_, err := c.js.Publish(stream, []byte(number), nats.Context(ctx))
	return err
}

func (c natsConnection) close() { c.conn.Close() }

func (jetStream) position(ctx context.Context, member string) (int64, error) {
	text, err := fetch(ctx, oneShot, http.MethodGet, "http://"+member+":8222/jsz?streams=true", nil)
	if err != nil {
		return 0, err
	}
	var status struct {
		Accounts []struct {
			Streams []struct{ State nats.StreamState } `json:"stream_detail"`
		} `json:"account_details"`
	}
	if err := json.Unmarshal(text, &status); err != nil {
		return 0, err
	}
	for _, account := range status.Accounts {
		if len(account.Streams) > 0 {
			return int64(account.Streams[0].State.LastSeq), nil
		}
	}
	return 0, errors.New("it has no replica of the stream")
}

// read gets the copy on which the server puts the consumer.
func (jetStream) read(ctx context.Context, members []string) ([]numbers, error) {
	c, err := dialNATS(members[0])
	if err != nil {
		return nil, err
	}
	defer c.close()
	subscription, err := c.js.SubscribeSync(stream, nats.OrderedConsumer())
	if err != nil {
		return nil, err
	}
	held := numbers{}
	for {
		message, err := subscription.NextMsgWithContext(ctx)
		if err != nil {
			return nil, err
		}
		held[string(message.Data)] = true
		metadata, err := message.Metadata()
		if err != nil {
			return nil, err
		}
		if metadata.NumPending == 0 {
			return []numbers{held}, subscription.Unsubscribe()
		}
	}
}

package main

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// rabbitMQ keeps each number as a message of a quorum queue. A publisher confirm acknowledges it.
type rabbitMQ struct{}

const queue = "writes"

type amqpConnection struct {
	conn    *amqp.Connection
	channel *amqp.Channel
}

// withChannel connects to a member and calls use. The library's calls take no context, so its end closes the
// connection. The caller must close the connection if there is no error.
func withChannel(ctx context.Context, member string, use func(*amqp.Channel) error) (c amqpConnection, err error) {
	c.conn, err = amqp.DialConfig("amqp://guest:guest@"+member, amqp.Config{Dial: amqp.DefaultDial(timeout)})
	if err != nil {
		return c, err
	}
	stop := context.AfterFunc(ctx, c.close)
	defer stop()
	if c.channel, err = c.conn.Channel(); err == nil {
		err = use(c.channel)
	}
	if err != nil {
		c.close()
	}
	return c, err
}

func (rabbitMQ) connect(ctx context.Context, member string, create bool) (connection, error) {
	return withChannel(ctx, member, func(channel *amqp.Channel) error {
		if create {
			_, err := channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
			if err != nil {
				return err
			}
		}
		return channel.Confirm(false)
	})
}

func (c amqpConnection) write(ctx context.Context, number string) error {
	message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(number)}
	confirmation, err := c.channel.PublishWithDeferredConfirmWithContext(ctx, "", queue, false, false, message)
	if err != nil {
		return err
	}
	confirmed, err := confirmation.WaitContext(ctx)
	if err == nil && !confirmed {
		return errors.New("the message is not confirmed")
	}
	return err
}

// close does not wait for a member that may be unplugged.
func (c amqpConnection) close() { _ = c.conn.CloseDeadline(time.Now()) }

var appliedIndex = regexp.MustCompile(`raft_log_last_applied_index\{.*queue="` + queue + `".*\} (\d+)`)

func (rabbitMQ) position(ctx context.Context, member string) (int64, error) {
	text, err := fetch(ctx, oneShot, http.MethodGet, "http://"+member+":15692/metrics/detailed?family=ra_metrics", nil)
	if err != nil {
		return 0, err
	}
	match := appliedIndex.FindSubmatch(text)
	if match == nil {
		return 0, errors.New("it has no replica of the queue")
	}
	return strconv.ParseInt(string(match[1]), 10, 64)
}

// read gets the leader's copy. It acknowledges no message, so all return to the queue.
func (rabbitMQ) read(ctx context.Context, members []string) ([]numbers, error) {
	held := numbers{}
	c, err := withChannel(ctx, members[0], func(channel *amqp.Channel) error { return peek(channel, held) })
	if err != nil {
		return nil, err
	}
	return []numbers{held}, c.conn.Close()
}

func peek(channel *amqp.Channel, held numbers) error {
	state, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
	if err != nil {
		return err
	}
	if state.Consumers > 0 {
		return errors.New("an earlier read still has messages")
	}
	const batch = 5000 // a consumer cannot hold more than 65,535 messages
	for left := state.Messages; left > 0; left -= batch {
		if err := hold(channel, min(left, batch), held); err != nil {
			return err
		}
	}
	return nil
}

// hold starts a consumer that takes count messages, and keeps them until the connection ends.
func hold(channel *amqp.Channel, count int, held numbers) error {
	if err := channel.Qos(count, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for range count {
		delivery, open := <-deliveries
		if !open {
			return errors.New("the connection has ended")
		}
		held[string(delivery.Body)] = true
	}
	return nil
}

package executor

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

const reachTimeout = 5 * time.Second

func dial(c *remote.Call, address string) error {
	conn, err := (&net.Dialer{}).DialContext(c, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	go func() {
		defer conn.Close()
		_, _ = io.Copy(conn, c.Input) // either side may end the connection in any way
	}()
	if _, err := c.Output.Write([]byte{0}); err != nil {
		return err
	}
	_, _ = io.Copy(c.Output, conn)
	return nil
}

func reach(c *remote.Call, addresses []string) (bool, error) {
	ctx, cancel := context.WithTimeout(c, reachTimeout)
	defer cancel()
	reached := make(chan bool, len(addresses))
	for _, address := range addresses {
		go func() {
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			if err == nil {
				_ = conn.Close() // nothing was sent
			}
			reached <- err == nil
		}()
	}
	for range addresses {
		if <-reached {
			return true, nil
		}
	}
	return false, nil
}

// listen needs no Accept, because the kernel completes the handshakes.
func listen(c *remote.Call, address string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer l.Close()
	if _, err := c.Output.Write([]byte{0}); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, c.Input)
	return err
}

func source(c *remote.Call, address string) (string, error) {
	conn, err := (&net.Dialer{Timeout: reachTimeout}).DialContext(c, "udp", address) // it sends nothing
	if err != nil {
		return "", nil
	}
	defer conn.Close()
	ip, _, err := net.SplitHostPort(conn.LocalAddr().String())
	return ip, err
}

func checkFirewall(c *remote.Call, address string) (f remote.Firewall, err error) {
	f.Closed, f.Cause, f.Remedy, err = network.CheckHostPort(c, address)
	return f, err
}

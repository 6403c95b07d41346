package link

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
)

// Upgrade switches a link to another protocol. target is the address and the path.
func Upgrade(conn net.Conn, target, protocol string) (io.Reader, error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+target, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	if err := req.Write(conn); err != nil {
		return nil, fmt.Errorf("upgrade to %s: %w", protocol, err)
	}
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, req)
	if err != nil {
		return nil, fmt.Errorf("upgrade to %s: %w", protocol, err)
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, errors.Join(fmt.Errorf("upgrade to %s: %s", protocol, resp.Status), resp.Body.Close())
	}
	return in, nil
}

// AcceptUpgrade is the response that Upgrade waits for.
func AcceptUpgrade(conn net.Conn, protocol string) error {
	_, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+protocol+"\r\n\r\n")
	return err
}

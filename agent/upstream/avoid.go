package upstream

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"
)

// avoidTime is how long no request goes to a server after Avoid, and avoidPause how long another Avoid
// does nothing. The caller may be wrong, and then each call makes all agents reconnect in vain.
const avoidTime, avoidPause = 2 * time.Second, 10 * time.Second

var errAvoided = errors.New("its machine does not respond to pings")

type avoidance struct{ since, until time.Time }

// ServerIPs returns the IP addresses at which the servers were last reached.
func (p *Pool) ServerIPs() []netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	var ips []netip.Addr
	for _, addr := range p.order {
		if ip, known := p.ips[addr]; known && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// Avoid moves all requests and watches off the servers at an IP address now. TCP would take seconds
// to find that the machine is gone.
func (p *Pool) Avoid(ip netip.Addr) {
	var servers []string
	var conns []net.Conn
	p.mu.Lock()
	if time.Since(p.avoided[ip].since) < avoidPause {
		p.mu.Unlock()
		return
	}
	for addr, at := range p.ips {
		if at == ip {
			servers = append(servers, addr)
		}
	}
	for conn, at := range p.conns {
		if at == ip {
			conns = append(conns, conn)
		}
	}
	p.avoided[ip] = avoidance{since: time.Now(), until: time.Now().Add(avoidTime)}
	p.mu.Unlock()
	for _, addr := range servers {
		p.fail(addr, errAvoided)
	}
	for _, conn := range conns {
		conn.Close() // its requests get the error
	}
}

// Readmit undoes Avoid.
func (p *Pool) Readmit(ip netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.avoided[ip] = avoidance{since: p.avoided[ip].since}
}

func (p *Pool) isAvoided(addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.avoided[p.ips[addr]].until)
}

// recordIP notes the address of the server behind a new connection.
func (p *Pool) recordIP(addr string, conn net.Conn) {
	p.mu.Lock()
	tcp, ok := conn.RemoteAddr().(*net.TCPAddr)
	changed := ok && p.ips[addr] != tcp.AddrPort().Addr().Unmap()
	if changed {
		p.ips[addr] = tcp.AddrPort().Addr().Unmap()
	}
	p.mu.Unlock()
	if changed && p.cfg.OnServerIP != nil {
		p.cfg.OnServerIP()
	}
}

// trackedConn is a connection that Avoid closes.
type trackedConn struct {
	net.Conn
	pool *Pool
}

func (p *Pool) track(addr string, conn net.Conn) net.Conn {
	tracked := &trackedConn{conn, p}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns[tracked] = p.ips[addr]
	return tracked
}

func (c *trackedConn) Close() error {
	c.pool.mu.Lock()
	delete(c.pool.conns, c)
	c.pool.mu.Unlock()
	return c.Conn.Close()
}

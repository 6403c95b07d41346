package lifecycle

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/websocket"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

const (
	visitorPassword = "the-visitors-password"
	visitorTimeout  = 5 * time.Second
	visitorInterval = 200 * time.Millisecond
)

// logbook runs the visitors and the notification target of TestYear, and keeps the record. It is safe for concurrent use.
type logbook struct {
	site    *site
	running sync.WaitGroup

	mu       sync.Mutex
	record   year.Record
	rows     map[int]time.Time // the record gets them when the database is read
	lastGood map[string]time.Time
}

func newLogbook(s *site) *logbook {
	return &logbook{site: s, rows: map[int]time.Time{}, lastGood: map[string]time.Time{}}
}

func (l *logbook) update(change func(*year.Record)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.record)
}

func (l *logbook) leak(what string) {
	l.update(func(r *year.Record) {
		if !slices.Contains(r.Leaks, what) {
			r.Leaks = append(r.Leaks, what)
		}
	})
}

// served fails unless each visitor has just had a good response.
func (l *logbook) served() (err error) {
	l.update(func(r *year.Record) {
		for app, last := range l.lastGood {
			if time.Since(last) > year.Aftermath {
				err = errors.Join(err, fmt.Errorf("%s has not responded since %s", app, last.Format(time.TimeOnly)))
			}
		}
		for _, o := range r.Outages {
			if o.End.IsZero() {
				err = errors.Join(err, errors.New(o.String()))
			}
		}
	})
	return err
}

// listen returns the URL of the notification target.
func (l *logbook) listen() string {
	t := l.site.t
	listener, err := l.site.laptop.Listen("tcp", l.site.laptop.IP+":9000")
	must(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		var body struct{ Problems []year.Message }
		if err := json.NewDecoder(request.Body).Decode(&body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
		for _, m := range body.Problems {
			m.Received = time.Now()
			t.Logf("%s message: %s %s %s: %s; %s", m.Received.Format(time.TimeOnly), m.Status, m.Check, m.Subject, m.Message, m.Effect)
			l.update(func(r *year.Record) { r.Messages = append(r.Messages, m) })
		}
	})}
	go func() { _ = server.Serve(listener) }() // until Close
	t.Cleanup(func() { must(t, server.Close()) })
	return "http://" + listener.Addr().String()
}

// startVisitors takes the certificate of the sites' CA.
func (l *logbook) startVisitors(authority string) {
	l.site.t.Cleanup(l.running.Wait)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(authority))
	browser := func(keepAlive bool) *http.Client {
		return &http.Client{Timeout: visitorTimeout, Transport: &http.Transport{
			DisableKeepAlives: !keepAlive,
			IdleConnTimeout:   visitorTimeout,
			TLSClientConfig:   &tls.Config{RootCAs: roots},
			DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
				_, port, _ := strings.Cut(address, ":")
				return l.dial(clusterVIP + ":" + port)
			},
		}}
	}
	l.watch(year.Visitor{App: "shop"}, pageVisitor(browser(false), "http://shop.internal", "shop-"))
	l.watch(year.Visitor{App: "blog"}, pageVisitor(browser(false), "https://blog.internal", "blog-"))
	l.watch(year.Visitor{App: "portal"}, pageVisitor(browser(true), "http://portal.internal/app/", "portal-"))
	login := "https://visitor:" + visitorPassword + "@vault.internal"
	l.watch(year.Visitor{App: "vault"}, pageVisitor(browser(true), login, "vault-"))
	l.watch(year.Visitor{App: "chat", Through: "shepherd-ingress"}, l.session(clusterVIP+":80", joinChat))
	l.watch(year.Visitor{App: "ledger", Through: "shop/ledger"}, l.session(databaseVIP+":5432", l.rowWriter()))

	for _, url := range []string{"https://vault.internal", "http://vault.staff.internal/api-keys"} {
		outsider := pageVisitor(browser(true), url, "vault-")
		l.repeat(func() {
			if outsider() == nil {
				l.leak(url + " was served without a password")
			}
		})
	}
}

func (l *logbook) repeat(visit func()) {
	l.running.Go(func() {
		for l.site.t.Context().Err() == nil {
			visit()
			<-time.After(visitorInterval)
		}
	})
}

// watch records a visitor's outages, from its first good response on.
func (l *logbook) watch(who year.Visitor, request visitor) {
	await(l.site.t, request)
	open := -1
	l.repeat(func() {
		began := time.Now()
		err := request()
		l.update(func(r *year.Record) {
			if err == nil {
				l.lastGood[who.App] = began
			}
			switch {
			case err != nil && open < 0:
				open = len(r.Outages)
				r.Outages = append(r.Outages, year.Outage{Visitor: who, Span: year.Span{Start: began}, Error: err.Error()})
			case err == nil && open >= 0:
				r.Outages[open].End = began
				l.site.t.Log("visitor:", r.Outages[open])
				open = -1
			}
		})
	})
}

func (l *logbook) dial(address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.site.t.Context(), visitorTimeout)
	defer cancel()
	return l.site.laptop.Dial(ctx, "tcp", address)
}

// session keeps one connection, and opens another after a failure.
func (l *logbook) session(address string, handshake func(net.Conn) (visitor, error)) visitor {
	var conn net.Conn
	var request visitor
	return func() (err error) {
		fresh := conn == nil
		if fresh {
			if conn, err = l.dial(address); err != nil {
				return err
			}
		}
		err = conn.SetDeadline(time.Now().Add(visitorTimeout))
		if err == nil && fresh {
			request, err = handshake(conn)
		}
		if err == nil {
			err = request()
		}
		if err != nil {
			err = errors.Join(err, conn.Close())
			conn = nil
		}
		return err
	}
}

func joinChat(conn net.Conn) (visitor, error) {
	config, err := websocket.NewConfig("ws://chat.internal/echo", "http://chat.internal")
	if err != nil {
		return nil, err
	}
	socket, err := websocket.NewClient(config, conn)
	return func() error { return echo(socket) }, err
}

// rowWriter creates its table where that is missing, as an application's migrations would.
func (l *logbook) rowWriter() func(net.Conn) (visitor, error) {
	id := 0
	return func(conn net.Conn) (visitor, error) {
		if err := loginToPostgres(conn); err != nil {
			return nil, err
		}
		_, err := queryPostgres(conn, "create table if not exists orders (id int primary key)")
		return func() error {
			id++
			_, err := queryPostgres(conn, fmt.Sprintf("insert into orders values (%d)", id))
			if err == nil {
				l.update(func(*year.Record) { l.rows[id] = time.Now() })
			}
			return err
		}, err
	}
}

func (l *logbook) readRows() error {
	l.update(func(r *year.Record) { r.Rows = maps.Clone(l.rows) })
	conn, err := l.dial(databaseVIP + ":5432")
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := errors.Join(extend(conn), loginToPostgres(conn)); err != nil {
		return err
	}
	text, err := queryPostgres(conn, "select coalesce(json_object_agg(id, true), '{}') from orders")
	if err != nil {
		return err
	}
	l.update(func(r *year.Record) { err = json.Unmarshal([]byte(text), &r.Stored) })
	return err
}

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// service is an API server as its clients see it: one URL, and a collection of
// objects. Two services get the same requests, in JSON, but for the collection's path
// and the kind of the objects.
type service struct {
	url, collection  string
	apiVersion, kind string
	fields           string // JSON that follows the metadata
	tls              *tls.Config
	writers          []write // each with a connection of its own
	created          int
}

// connect begins the connections of so many clients that create objects.
func (s *service) connect(ctx context.Context, clients int) error {
	for range clients {
		w, err := creator(ctx, newClient(s.tls), s.url, s.collection, typeJSON, s.encode)
		if err != nil {
			return err
		}
		s.writers = append(s.writers, w)
	}
	return nil
}

// create lets clients create so many objects between them.
func (s *service) create(clients, count int) error {
	l := load{Writers: clients, Conns: clients, Size: valueSize, For: phaseBound, Count: count, Prefix: fmt.Sprint("o", s.created)}
	res := l.run(func(conn int) (write, error) { return s.writers[conn], nil })
	s.created += len(res.Micros)
	if err := res.err(); err != nil {
		return err
	}
	if len(res.Micros) < count {
		return fmt.Errorf("only %d of %d objects were created within %v", len(res.Micros), count, phaseBound)
	}
	return nil
}

// encode puts the value where objects of all kinds have a place for it.
func (s *service) encode(name string, value []byte) ([]byte, error) {
	return fmt.Appendf(nil, `{"kind":%q,"apiVersion":%q,"metadata":{"name":%q,"annotations":{"example.com/v":%q}}%s}`, s.kind, s.apiVersion, name, value, s.fields), nil
}

// list reads the whole collection once.
func (s *service) list(ctx context.Context, c *http.Client, query string) error {
	body, err := s.open(ctx, c, query)
	if err != nil {
		return err
	}
	defer body.Close()
	size, err := io.Copy(io.Discard, body)
	if err == nil && size < int64(s.created*valueSize) {
		err = fmt.Errorf("a list of %d objects has only %d bytes", s.created, size)
	}
	return err
}

func (s *service) open(ctx context.Context, c *http.Client, query string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+s.collection+query, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return nil, errors.Join(fmt.Errorf("%s: %s", resp.Status, text), err)
	}
	return resp.Body, nil
}

// watcher is one client's watch, on a connection of its own. An event is a line.
type watcher struct {
	service  *service
	client   *http.Client
	revision string // of the last event that came
	lines    *bufio.Reader
	cut      int // how often the server has ended the watch
}

// watch begins watches of what comes from now on. They end with the context.
func (s *service) watch(ctx context.Context, count int) (all []*watcher, err error) {
	page, err := get(ctx, newClient(s.tls), s.url+s.collection+"?limit=1")
	if err != nil {
		return nil, err
	}
	revision, err := revisionIn(page)
	if err != nil {
		return nil, err
	}
	for range count {
		w := &watcher{service: s, client: newClient(s.tls), revision: revision}
		if err := w.begin(ctx); err != nil {
			return nil, err
		}
		all = append(all, w)
	}
	return all, nil
}

func (w *watcher) begin(ctx context.Context) error {
	body, err := w.service.open(ctx, w.client, "?watch=true&timeoutSeconds=3600&resourceVersion="+w.revision)
	if err != nil {
		return err
	}
	w.lines = bufio.NewReaderSize(body, 64<<10)
	return nil
}

// see waits for so many events. Kubernetes' server cuts off who is slow to read:
// as all clients do, the watcher begins again behind the last event that it has seen.
func (w *watcher) see(ctx context.Context, events int) error {
	for events > 0 {
		line, err := w.lines.ReadSlice('\n')
		if err == io.EOF {
			w.cut++
			if err := w.begin(ctx); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		if w.revision, err = revisionIn(line); err != nil {
			return err
		}
		events--
	}
	return nil
}

// revisionIn finds the first resourceVersion of an answer in JSON: that of the object
// itself. To decode all of it would take the processor from the servers.
func revisionIn(text []byte) (string, error) {
	_, after, found := bytes.Cut(text, []byte(`"resourceVersion":"`))
	revision, _, ended := bytes.Cut(after, []byte(`"`))
	if !found || !ended {
		return "", fmt.Errorf("there is no resourceVersion in %.300q", text)
	}
	return string(revision), nil
}

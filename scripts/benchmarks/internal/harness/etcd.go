package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// StartEtcd starts three etcd members on loopback, and returns them with their client URLs. It does not
// wait for a leader. scheme is "http", or "https" if args has the TLS flags. After an error no member runs.
func StartEtcd(program, dir, scheme string, args ...string) (members []*daemons.Daemon, urls []string, err error) {
	return StartEtcdAt(NewSite(dir, 3), program, scheme, args...)
}

// StartEtcdAt is StartEtcd with a member at each place of a site.
func StartEtcdAt(at *Site, program, scheme string, args ...string) (members []*daemons.Daemon, urls []string, err error) {
	var initial []string
	for i, place := range at.Places {
		name := fmt.Sprint("etcd", i)
		client, clientErr := place.Address("2379")
		peer, peerErr := place.Address("2380")
		if err := errors.Join(clientErr, peerErr); err != nil {
			return nil, nil, err
		}
		client, peer = scheme+"://"+client, scheme+"://"+peer
		urls = append(urls, client)
		initial = append(initial, name+"="+peer)
		members = append(members, &daemons.Daemon{Path: program, Machine: place.Machine, Change: at.Change, Log: at.log(name), Args: []string{
			"--name", name, "--data-dir", filepath.Join(place.Dir, name),
			"--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
		}})
	}
	for _, m := range members {
		m.Args = slices.Concat(m.Args, []string{"--initial-cluster", strings.Join(initial, ",")}, args)
		if err := m.Start(); err != nil {
			return nil, nil, errors.Join(err, daemons.KillAll(members))
		}
	}
	return members, urls, nil
}

// EtcdClient talks to the JSON gateway of etcd's members. It is safe for concurrent use.
type EtcdClient struct {
	HTTP *http.Client
	URLs []string
}

// Put stores a value through the member with that index.
func (c EtcdClient) Put(ctx context.Context, member int, key string, value []byte) error {
	return c.post(ctx, c.URLs[member]+"/v3/kv/put", map[string][]byte{"key": []byte(key), "value": value}, &struct{}{})
}

// AwaitLeader waits until every member responds and names the same leader, and returns the leader's index and the Raft term.
func (c EtcdClient) AwaitLeader(ctx context.Context) (leader int, term uint64, err error) {
	err = daemons.Poll(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		var ids, leaders []string
		for _, url := range c.URLs {
			var status struct {
				Header struct {
					Member string `json:"member_id"`
				}
				Leader   string
				RaftTerm uint64 `json:",string"`
			}
			if err := c.post(ctx, url+"/v3/maintenance/status", struct{}{}, &status); err != nil {
				return err
			}
			ids, leaders = append(ids, status.Header.Member), append(leaders, status.Leader)
			term = max(term, status.RaftTerm)
		}
		leader = slices.Index(ids, leaders[0])
		if leader < 0 || len(slices.Compact(slices.Clone(leaders))) > 1 {
			return fmt.Errorf("the members of etcd name the leaders %v", leaders)
		}
		return nil
	})
	return leader, term, err
}

func (c EtcdClient) post(ctx context.Context, url string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, resp.Status, text)
	}
	return json.Unmarshal(text, out)
}

package harness

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// StartEtcd starts three etcd members on loopback, and returns them with their client URLs. It does not
// wait for a leader. scheme is "http", or "https" if args has the TLS flags. After an error no member runs.
func StartEtcd(program, dir, scheme string, args ...string) (members []*daemons.Daemon, urls []string, err error) {
	var initial []string
	for _, name := range []string{"etcd0", "etcd1", "etcd2"} {
		client, clientErr := daemons.FreeAddress()
		peer, peerErr := daemons.FreeAddress()
		if err := errors.Join(clientErr, peerErr); err != nil {
			return nil, nil, err
		}
		client, peer = scheme+"://"+client, scheme+"://"+peer
		urls = append(urls, client)
		initial = append(initial, name+"="+peer)
		members = append(members, &daemons.Daemon{Path: program, Log: filepath.Join(dir, name+".log"), Args: []string{
			"--name", name, "--data-dir", filepath.Join(dir, name),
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

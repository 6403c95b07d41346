package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// host is one machine. One goroutine at a time works on it.
type host struct {
	target
	label   string                          // as the user wrote it
	wanted  map[layout.Role]layout.Settings // the roles for which it is listed
	own     layout.Settings                 // its host-settings
	anyRole bool                            // it is listed as a machine, so its roles follow from the cluster
	link    *link
	// fallback is tried if the description's SSH address fails, which may be an alias on another laptop.
	fallback target
	prompts  bool // ssh may ask on the terminal

	transport http.RoundTripper // for API requests
	login     atomic.Pointer[login]

	err      error    // why it could not be inspected
	resolved []string // its addresses according to ssh and DNS, in that case

	hostname, arch string
	state          string // of its systemd
	address        string // its end of the SSH connection
	onlyIPv6       bool   // it has no IPv4 route
	bin            string // the directory of its programs, if it has units
	packager       string // deb or rpm, if they belong to a package
	services       map[layout.Role]*service

	stage   string // the run's directory there, once it is made
	version string // of the programs in it; empty before the upload
}

// service is the state of one role of a machine.
type service struct {
	host     *host
	role     layout.Role
	settings layout.Settings
	config   string // the text of its configuration file
	onTrial  bool   // a change of that file is unconfirmed
	record   string // for the file of a new service
	running  string // SHA-256 of the running program, or "unknown"; empty unless it runs
	// joined is the record in the data directory; zero before the join.
	joined  membership
	damaged error // why a server's record cannot be read

	kept    layout.Settings // what a new service gets unless the user says otherwise, such as its predecessor's settings
	guessed bool            // its advertise is not the user's, and only for its first start
	renewed bool            // the machine still has its predecessor's files
}

// membership is a part of server.json or agent.json.
type membership struct {
	ClusterID, Name, Node, ID, Address string
	LeftBehind                         []string // the IDs of the servers before a restore or recovery
}

func (s *service) member() bool { return s.joined.ClusterID != "" }

// name is the name that the service has or will get.
func (s *service) name() string {
	key := map[layout.Role]string{layout.Server: "name", layout.Agent: "node-name"}[s.role]
	return cmp.Or(s.joined.Name, s.joined.Node, s.host.wanted[s.role].Get(key), s.kept.Get(key), s.host.defaultName())
}

func (h *host) defaultName() string { return strings.ToLower(h.hostname) }

func (h *host) say(format string, args ...any) {
	h.link.say("%s: %s", h.label, fmt.Sprintf(format, args...))
}

// inspect computes the checksums of the running programs only if they are needed, because that takes long.
func (h *host) inspect(ctx context.Context) error {
	facts, err := query(ctx, h, remote.Inspect, h.link.checksums)
	if err != nil {
		return err
	}
	clockOffset := time.Until(facts.Time.Add(time.Second)) // its certificates may be newer than the response
	h.hostname, h.address, h.arch = printable(facts.Hostname), printable(facts.Address), printable(facts.Arch)
	h.bin, h.packager = printable(facts.Bin), printable(facts.Packager)
	h.state, h.onlyIPv6 = facts.State, facts.OnlyIPv6
	if facts.Uploaded && !h.link.options.DryRun {
		_ = h.makeStage(ctx) // it saves an upload after a reboot or an interrupt, and a full disk must not stop the command
	}
	for _, role := range layout.Roles {
		s, found := h.services[role], facts.Services[role]
		s.config, s.onTrial, s.running = found.Config, found.OnTrial, found.Running
		if s.settings, err = layout.ParseSettings([]byte(s.config)); err != nil {
			return fmt.Errorf("%s: %s: %w", h.label, role.Config(), err)
		}
		if err := s.readRecord(ctx); err != nil {
			return err
		}
	}
	server := h.services[layout.Server]
	h.login.Store(&login{server.settings.DataDir() + "/admin.kubeconfig", server.name(), clockOffset})
	return nil
}

// readRecord looks in the configured data directory, then in the one that the user asks for.
func (s *service) readRecord(ctx context.Context) error {
	file := map[layout.Role]string{layout.Server: "/server.json", layout.Agent: "/agent/agent.json"}[s.role]
	out, found, err := s.host.lookUpFile(ctx, s.settings.DataDir()+file)
	if wanted := merged(s.settings, s.host.wanted[s.role]).DataDir(); err == nil && !found && wanted != s.settings.DataDir() {
		out, found, err = s.host.lookUpFile(ctx, wanted+file)
	}
	if err != nil {
		return err
	}
	s.joined, s.damaged = membership{}, nil
	if !found {
		return nil
	}
	if err := json.Unmarshal([]byte(out), &s.joined); err != nil {
		s.damaged = fmt.Errorf("%s: %s in its data directory is damaged, so its cluster is unknown: %w", s.host.label, file[1:], err)
	}
	if s.role == layout.Server { // a restore or a replacement can go on
		return nil
	}
	return s.damaged
}

func (h *host) note(text string) { h.link.noteOf(h.label, text) }

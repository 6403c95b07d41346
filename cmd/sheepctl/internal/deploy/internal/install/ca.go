package install

import (
	"context"
	"fmt"

	certutil "k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// A machine has another CA than its cluster if it was away during `sheepctl cluster rotate-ca`, or if a backup from before
// that was restored. The cluster cannot tell it from a copy of its disk, so only the operator's SSH brings it back.

// certificateFiles are below the data directory. Each ends with the certificate of its issuer.
var certificateFiles = map[layout.Role]string{layout.Server: "/pki/server.crt", layout.Agent: "/agent/agent.crt"}

// IssuerOf returns the CA of a service's certificate. It is nil if there is none, or if the file is damaged, which the service reports.
func IssuerOf(ctx context.Context, s *machine.Service) (*pki.CA, error) {
	text, err := s.Host.Read(ctx, s.DataDir()+certificateFiles[s.Role])
	if err != nil {
		return nil, err
	}
	chain, _ := certutil.ParseCertsPEM([]byte(text))
	ca, _ := pki.IssuerIn(chain)
	return ca, nil
}

// HasOtherCA reports whether a service of the first server's cluster has a certificate that this does not accept. An agent
// that has only the CA's counts too: a run was interrupted after it had removed the agent's own.
func (in *Installer) HasOtherCA(ctx context.Context, s *machine.Service) (bool, error) {
	if !s.Member() || s.Joined.ClusterID != in.First().Joined.ClusterID || s == in.First() {
		return false, nil
	}
	own, err := IssuerOf(ctx, s)
	if err != nil {
		return false, err
	}
	if own == nil {
		if s.Role != layout.Agent {
			return false, nil
		}
		text, err := s.Host.Read(ctx, s.DataDir()+"/agent/ca.crt")
		return text != "", err
	}
	if first, err := IssuerOf(ctx, in.First()); err != nil || first == nil || first.Pin() == own.Pin() {
		return false, err
	}
	bundle, err := in.First().Host.ClusterCA(ctx)
	if err != nil {
		return false, err
	}
	roots, err := certutil.ParseCertsPEM(bundle)
	if err != nil {
		return false, fmt.Errorf("%s: read the cluster's CA: %w", in.First().Host.Label, err)
	}
	for _, root := range roots {
		if pki.CertKeyHash(root) == pki.CertKeyHash(own.Certificate()) {
			return false, nil
		}
	}
	return true, nil
}

// Recertify makes an agent join again with its own key, and take the cluster's CA. Its pods keep running.
func (in *Installer) Recertify(ctx context.Context, s *machine.Service) error {
	if s.Settings.Get("token-file") == "" {
		return fmt.Errorf("%s: agent %s needs a join token: set token-file in %s", s.Host.Label, s.Name(), s.Role.Config())
	}
	s.Host.Say("agent %s has no certificate of the cluster's CA; it joins again. Its pods keep running", s.Name())
	if err := in.SendToken(ctx, s); err != nil {
		return err
	}
	if err := machine.Do(ctx, s.Host, remote.Remove, s.DataDir()+certificateFiles[s.Role]); err != nil {
		return err
	}
	_, err := s.Systemctl(ctx, "try-restart")
	return err
}

// RecertifyAgents is Recertify for each agent with another CA. It comes before the installation of a server on their machines.
func (in *Installer) RecertifyAgents(ctx context.Context) error {
	return machine.Each(in.Services(func(s *machine.Service) bool { return s.Role == layout.Agent }), func(s *machine.Service) error {
		if other, err := in.HasOtherCA(ctx, s); err != nil || !other {
			return err
		}
		return in.Recertify(ctx, s)
	})
}

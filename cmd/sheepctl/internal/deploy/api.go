package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func (s *service) kubeconfig() string { return s.settings.DataDir() + "/admin.kubeconfig" }

// command is a command line of a server's sheepctl, with the server's own credentials.
func (s *service) command(args ...string) []string {
	return slices.Concat([]string{path.Join(s.host.bin, "sheepctl"), "--kubeconfig", s.kubeconfig()}, s.ownContext(), args)
}

// run runs such a command, and drops its output.
func (s *service) run(ctx context.Context, args ...string) error {
	_, err := s.host.output(ctx, `"$@"`, s.command(args...)...)
	return err
}

// request is the command for a GET.
func (s *service) request(urlPath string, flags ...string) []string {
	return s.command(append([]string{"get", "--raw", urlPath}, flags...)...)
}

// get decodes the response into out, unless that is nil.
func (s *service) get(ctx context.Context, urlPath string, out any, flags ...string) error {
	text, err := s.host.output(ctx, `"$@" --request-timeout=30s`, s.request(urlPath, flags...)...)
	if err != nil || out == nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), out); err != nil {
		return fmt.Errorf("%s: GET %s: %w", s.host.label, urlPath, err)
	}
	return nil
}

// status fails if there is no leader.
func (s *service) status(ctx context.Context, flags ...string) (status wire.ClusterStatus, err error) {
	if err = s.get(ctx, wire.PathStatus, &status, flags...); err == nil && status.Leader == "" {
		err = errors.New(status.Message)
	}
	return status, err
}

// in finds a server among the members.
func (s *service) in(status wire.ClusterStatus) (wire.Member, error) {
	i := slices.IndexFunc(status.Members, func(m wire.Member) bool { return m.ID == s.joined.ID })
	if i < 0 {
		return wire.Member{}, fmt.Errorf("server %s on %s is not a member: it was removed, or the cluster was restored without it. "+
			"Leave it out, or let it join anew with `sheepctl cluster replace %[2]s %[2]s`, which sets its data aside", s.name(), s.host.label)
	}
	return status.Members[i], nil
}

func healthyVoters(members ...wire.Member) error {
	for _, m := range members {
		if !m.Healthy {
			return fmt.Errorf("server %s is not healthy: %s", m.Name, m.Detail)
		}
		if m.Role == wire.RoleNonvoter {
			return fmt.Errorf("server %s is not a voter yet", m.Name)
		}
	}
	return nil
}

// nodes fails unless those of the agents are Ready. It returns all Nodes.
func (r *run) nodes(ctx context.Context, agents []*service) ([]corev1.Node, error) {
	list, err := r.nodeList(ctx)
	if err != nil {
		return nil, err
	}
	ready := map[string]bool{}
	for _, node := range list.Items {
		ready[node.Name] = isReady(node)
	}
	for _, s := range agents {
		if !ready[s.name()] {
			return nil, fmt.Errorf("node %s is not Ready; see `sheepctl describe node %[1]s`", s.name())
		}
	}
	return list.Items, nil
}

func (r *run) nodeList(ctx context.Context) (*corev1.NodeList, error) {
	var list corev1.NodeList
	return &list, r.first().get(ctx, "/api/v1/nodes", &list)
}

func isReady(node corev1.Node) bool {
	return wire.HealthOf(&node) != wire.NodeDown
}

// pingAgents needs a response from each process: a Node stays Ready for a while without one.
func (r *run) pingAgents(ctx context.Context, agents ...*service) error {
	for _, s := range agents {
		if err := r.first().get(ctx, "/api/v1/nodes/"+s.name()+"/proxy/healthz", nil); err != nil {
			return fmt.Errorf("the agent of node %s does not respond: %w", s.name(), err)
		}
	}
	return nil
}

package install

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// start enables the unit, starts or restarts it, and waits until the cluster says that it works.
func (m *Machine) start(ctx context.Context, s Service, verb string) error {
	m.say("starting %s", s.Role.Unit())
	for _, verb := range []string{"enable", verb} {
		if err := systemctl(ctx, verb, s.Role.Unit()); err != nil {
			return err
		}
	}
	if err := m.await(ctx, s); err != nil {
		log, logErr := command(ctx, "journalctl", "--unit", s.Role.Unit(), "--lines=10", "--output=cat", "--no-pager")
		return errors.Join(fmt.Errorf("%s: %w. Its log ends with:\n%s", s.Role.Unit(), err, log), logErr)
	}
	name, _ := member(s.Role, s.Settings)
	m.say("%s %s is ready", s.Role, name)
	return nil
}

func (m *Machine) await(ctx context.Context, s Service) error {
	first, err := show(ctx, s.Role)
	if err != nil {
		return err
	}
	began := time.Now()
	said := began
	return wait.PollUntilContextCancel(ctx, 300*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		notReady := s.ready(ctx)
		switch unit, err := show(ctx, s.Role); {
		case err != nil:
			return false, err
		case unit["NRestarts"] != first["NRestarts"]:
			return false, errors.New("it exited")
		case notReady == nil && unit["ActiveState"] == "active":
			return true, nil
		case notReady == nil:
			notReady = errors.New("it is " + unit["ActiveState"])
		}
		if time.Since(began) >= m.Timeout {
			return false, fmt.Errorf("not ready after %v: %w", m.Timeout, notReady)
		}
		if time.Since(said) >= 10*time.Second {
			said = time.Now()
			m.say("waiting: %v", notReady)
		}
		return false, nil
	})
}

// ready asks the server for /readyz, or the agent's servers for its Node.
func (s *Service) ready(ctx context.Context) error {
	name, dir := member(s.Role, s.Settings)
	_, address := join.PeekServer(s.Settings.DataDir())
	if name == "" || s.Role == layout.Server && address == "" {
		return errors.New("it has not joined yet")
	}
	config := rest.Config{Host: "https://" + address, Timeout: 5 * time.Second}
	config.CAFile, config.ServerName = filepath.Join(dir, "ca.crt"), "localhost" // a name of every server
	if s.Role == layout.Server {
		client, err := coreclient.NewForConfig(&config)
		if err != nil {
			return err
		}
		return client.RESTClient().Get().AbsPath("/readyz").MaxRetries(0).Do(ctx).Error()
	}
	config.CertFile, config.KeyFile = filepath.Join(dir, "agent.crt"), filepath.Join(dir, "agent.key")
	var err error
	for _, server := range s.Host.Join {
		config.Host = "https://" + server
		if err = nodeReady(ctx, &config, name); err == nil {
			break
		}
	}
	return err
}

func nodeReady(ctx context.Context, config *rest.Config, name string) error {
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return err
	}
	node, err := client.Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if wire.NodeReady(node) {
		return nil
	}
	return fmt.Errorf("node %s is not Ready; see `sheepctl describe node %[1]s`", name)
}

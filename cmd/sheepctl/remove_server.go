package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/remove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// removeServer is `cluster remove --server-only`. attempted says that the history should have the command.
func (r *removalRequest) removeServer(ctx context.Context, name string) (attempted bool, err error) {
	c, streams := r.client, r.streams
	var before wire.ClusterStatus
	if err := c.Call(ctx, http.MethodGet, wire.PathStatus, nil, &before); err != nil {
		return false, err
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return false, err
	}
	if before.Leader == "" && (r.DryRun || r.Interactive) { // its list of members may be outdated
		return false, fmt.Errorf("the cluster has no leader: %s; see `sheepctl cluster status`", before.Message)
	}
	i := slices.IndexFunc(before.Members, func(m wire.Member) bool { return m.Name == name || m.ID == name })
	if i >= 0 {
		if err := r.planServerRemoval(ctx, before.Members[i], before); err != nil || r.DryRun {
			return true, err
		}
	}
	var response wire.MemberResponse
	if err := requestRemoval(ctx, c, streams.ErrOut, name, &response); err != nil {
		return false, err
	}
	if response.Cause == wire.CauseUnknownServer {
		return false, fmt.Errorf("%s; see `sheepctl cluster members`. For a worker or an SSH address, give --machine", response.Message)
	}
	if _, err := fmt.Fprintln(streams.Out, response.Message); err != nil || i < 0 {
		return true, err
	}
	gone, rest := before.Members[i], slices.Delete(slices.Clone(before.Members), i, i+1)
	if !gone.Healthy {
		fmt.Fprintln(streams.ErrOut, "note: its disk has the CA key. If somebody else may get it, "+
			"remove the whole machine, and run `sheepctl cluster rotate-ca`")
	}
	if err := afterRemoval(ctx, c, streams, config, gone, rest); err != nil {
		fmt.Fprintln(streams.ErrOut, "Warning:", err)
	}
	return true, nil
}

// planServerRemoval says what the removal costs, and asks.
func (r *removalRequest) planServerRemoval(ctx context.Context, gone wire.Member, status wire.ClusterStatus) error {
	warning, err := remove.QuorumWithout(gone, status.Members, 0)
	if err != nil {
		return err
	}
	if gone.Name == status.Leader {
		return fmt.Errorf("server %s is the leader: run `sheepctl cluster transfer` first, or give --machine", gone.Name)
	}
	out := r.streams.ErrOut
	if r.DryRun {
		out = r.streams.Out
	}
	fmt.Fprintf(out, "will remove only server %s, and no node; --machine removes its whole machine\n", gone.Name)
	if warning != "" {
		fmt.Fprintf(out, "warning: %s. To avoid that, use `sheepctl cluster replace`\n", warning)
	}
	switch {
	case r.DryRun:
		fmt.Fprintln(out, "dry run: nothing was changed")
	case r.Interactive && !r.Yes:
		return r.AskUser(ctx, "Remove server "+gone.Name+"?")
	case warning != "" && !r.Yes:
		return errors.New("read the warning above; to accept it, run the command again with --yes")
	}
	return nil
}

// requestRemoval repeats its request while the server waits for nodes. Each attempt waits there for some seconds.
func requestRemoval(ctx context.Context, c *apiclient.Client, progress io.Writer, name string, response *wire.MemberResponse) error {
	deadline := time.Now().Add(remove.FollowTimeout)
	for attempt := 0; ; attempt++ {
		err := c.Call(ctx, http.MethodPost, wire.PathRemove, wire.MemberRequest{Name: name}, response)
		if rpc.ResponseStatus(err) != http.StatusTooEarly || time.Now().After(deadline) {
			return err
		}
		if attempt == 0 {
			fmt.Fprintln(progress, "waiting until the nodes have learned of a server that stays")
		}
	}
}

// afterRemoval updates the kubeconfig, and records the removal for `cluster up`.
func afterRemoval(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, config *rest.Config, gone wire.Member, members []wire.Member) error {
	say := func(format string, args ...any) { fmt.Fprintf(streams.Out, format+"\n", args...) }
	var errs []error
	if ca, err := pki.ParseCA(config.CAData, nil); err == nil { // else the kubeconfig is not one that Shepherd wrote
		own := slices.DeleteFunc(kubeconfigs(c), func(path string) bool { return path == machineKubeconfig() })
		errs = append(errs, kubeconfig.ForgetServers(own, ca.ClusterID(), members, gone.Address, say))
	}
	if strings.HasSuffix(config.Host, "//"+gone.Address) { // that server serves no more
		config = rest.CopyConfig(config)
		config.Host = "https://" + members[max(0, slices.IndexFunc(members, func(m wire.Member) bool { return m.Healthy }))].Address
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return err
	}
	removals, err := survey.Removals(ctx, client)
	if err == nil && !slices.ContainsFunc(removals, func(r pending.Removal) bool { return r.ServerID == gone.ID }) { // else it is a step of a removal over SSH
		record := pending.ServerRemoval(gone).ConfigMap()
		if _, err = client.ConfigMaps(record.Namespace).Create(ctx, record, metav1.CreateOptions{}); apierrors.IsAlreadyExists(err) {
			_, err = client.ConfigMaps(record.Namespace).Update(ctx, record, metav1.UpdateOptions{})
		}
		errs = append(errs, describeMembers(ctx, client, members))
	}
	if _, err := client.Nodes().Get(ctx, gone.Name, metav1.GetOptions{}); err == nil {
		say("node %s still runs pods; to remove it too, run: sheepctl cluster remove %[1]s --machine", gone.Name)
	}
	return errors.Join(append(errs, err)...)
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	authenticationclient "k8s.io/client-go/kubernetes/typed/authentication/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// overSSHToKnown is for a command that works on the kubeconfig's cluster, unless the user lists servers.
func overSSHToKnown(c *apiclient.Client, cmd *cobra.Command, streams genericiooptions.IOStreams,
	run func(context.Context, session.Options) error) *session.Options {
	return overSSH(cmd, streams, func(ctx context.Context, o session.Options) error {
		if err := refuseClusterFlags(cmd); err != nil && (len(o.Machines)+len(o.Servers) > 0 || cmd.Name() == "up") {
			return err
		}
		o.Ask = func(ctx context.Context) (session.Known, error) { return findKnown(ctx, c) }
		o.User = func(ctx context.Context) string { return ownName(ctx, c) }
		return run(ctx, o)
	})
}

// ownName returns the user of a grant or of single sign-on, or "" if no server says who that is.
func ownName(ctx context.Context, c *apiclient.Client) string {
	const timeout = 2 * time.Second
	if c.Absent != nil { // ToRESTConfig would end the program
		return ""
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil || (config.BearerToken == "" && config.ExecProvider == nil) {
		return ""
	}
	client, err := authenticationclient.NewForConfig(config)
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	review, err := client.SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return ""
	}
	return review.Status.UserInfo.Username
}

// findKnown finds the servers of the kubeconfig's cluster, even if its API is down or only SSH is reachable.
func findKnown(ctx context.Context, c *apiclient.Client) (known session.Known, err error) {
	if c.Absent != nil {
		return known, c.Absent
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return known, err
	}
	known = knownToKubeconfig(c, config.CAData)
	status, err := surveyCluster(ctx, c)
	if err != nil {
		if len(known.Members) > 0 && !c.Pinned() {
			return known, ctx.Err()
		}
		return known, err
	}
	known.Members, known.ClusterID = status.Members, ""
	client, err := coreclient.NewForConfig(config)
	if err == nil && status.Leader != "" {
		stored, _ := storedDescription(ctx, client) // it is read over SSH next, which reports a failure
		known.Described = cmp.Or(stored, known.Described)
	}
	return known, err
}

// knownToKubeconfig relies on the names that `cluster up` and servers give to their entries. It is empty
// for a kubeconfig of another origin.
func knownToKubeconfig(c *apiclient.Client, authority []byte) (known session.Known) {
	ca, errCA := pki.ParseCA(authority, nil)
	raw, errRaw := c.Flags.ToRawKubeConfigLoader().RawConfig()
	if errCA != nil || errRaw != nil {
		return known
	}
	known.ClusterID = ca.ClusterID()
	entries := map[string]*clientcmdapi.Cluster{}
	for _, entry := range slices.Sorted(maps.Keys(raw.Clusters)) {
		m := wire.Member{
			Name:    strings.TrimPrefix(entry, fmt.Sprintf("shepherd-%.8s-", known.ClusterID)),
			Address: strings.TrimPrefix(raw.Clusters[entry].Server, "https://"),
		}
		isVIP := strings.Contains(m.Name, ":")
		repeated := slices.ContainsFunc(known.Members, func(other wire.Member) bool { return other.Address == m.Address })
		if bytes.Equal(raw.Clusters[entry].CertificateAuthorityData, authority) && !isVIP && !repeated {
			known.Members = append(known.Members, m)
			entries[m.Name] = raw.Clusters[entry]
		}
	}
	known.Described = description.FromLogins(entries)
	return known
}

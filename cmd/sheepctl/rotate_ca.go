package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/grant"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// caRequestTimeout limits a request to one server. The removal of a server may wait for 10 s.
const caRequestTimeout = 20 * time.Second

const passphraseFirst = "note: backups will have the new key. If a thief has a server's disk, and you have not changed the backup\n" +
	"passphrase since, interrupt this command and do that first: sheepctl backup schedule --passphrase-file FILE"

const stillToDo = `A server's disk also gives away what only you can replace:
- The backup passphrase and the S3 key: see "sheepctl backup schedule --help". With them a thief reads the new CA key from
  the next backup. If one may have been read since step 4, run this command again.
- Your applications' Secrets: passwords, TLS keys, and the credentials of registries and of notification targets.
- What a thief may have created until now. Check the machines, the RBAC bindings and the audit log.
These have stopped working:
- Other copies of admin.kubeconfig, and of the join tokens. Copy them from a server again.
- Users' certificates from signing requests, and copies of service account tokens. Token Secrets have new tokens, unless immutable.
- The token keys that you have uploaded to other services. Give those the new CA too.
A program that has read the old CA file goes on working, and trusts the old key until it restarts.
Make a backup now: one from before brings the old CA back if it is restored on blank machines.`

func newRotateCACommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var without []string
	cmd := &cobra.Command{
		Use:   "rotate-ca",
		Short: "Replace the CA and all other keys that a server's disk gives away",
		Long: "Replace the CA's key, all certificates, the join tokens, the keys of service account tokens, and the data key.\n" +
			"Use it when a server's disk or a backup may be in the wrong hands, after you have removed that machine.\n\n" +
			"Pods keep running, and your kubeconfig is renewed. It takes about three minutes, during which no machine can join.\n" +
			"It waits for machines that are off, and names them. After an interruption, run it again: it continues.\n" +
			"At the end it lists the access grants to renew, and what only you can replace.",
		Example: "  sheepctl cluster rotate-ca\n  sheepctl cluster rotate-ca --without d",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if slices.Contains(without, "") {
				return errors.New("--without has an empty name: list machines as a,b")
			}
			r := &caRotation{IOStreams: streams, client: c}
			if err := r.prepare(cmd.Context()); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
			note := beginNote(cmd)
			operator := &join.CAOperator{Post: r.post, Kubeconfig: r, Without: without, Say: r.say}
			status, err := operator.Run(cmd.Context())
			if err != nil && !r.begun {
				return fmt.Errorf("the CA was not changed: %w", err)
			}
			r.cluster.Record(cmd.Context(), note(err), streams.ErrOut)
			if err != nil {
				return fmt.Errorf("%w\nthe cluster works, but the old CA may still be valid; to continue, run the command again", err)
			}
			return r.report(cmd.Context(), status, operator)
		},
	}
	cmd.Flags().StringSliceVar(&without, "without", nil,
		"go on without these machines, and remove their servers if they do not respond; \"sheepctl cluster up\" brings them back later")
	return cmd
}

// caRotation is the kubeconfig and the connection of a join.CAOperator.
type caRotation struct {
	genericiooptions.IOStreams
	client  *apiclient.Client
	cluster survey.Cluster
	urls    []string            // the one that has responded last is first
	users   map[string]string   // the file of each administrator
	entries map[string][]string // the cluster's entries in each file
	begun   bool                // the kubeconfig was changed
}

func (r *caRotation) say(format string, args ...any) { fmt.Fprintf(r.Out, format+"\n", args...) }

// prepare finds the servers, and the entries of the kubeconfig that must change.
func (r *caRotation) prepare(ctx context.Context) (err error) {
	if r.cluster, err = r.client.Cluster(); err != nil {
		return err
	}
	config := r.cluster.Config
	if r.users, err = adminUsers(r.client, config); err != nil {
		return err
	}
	raw, err := r.client.Flags.ToRawKubeConfigLoader().RawConfig()
	if err != nil {
		return err
	}
	r.entries = kubeconfig.EntriesOf(&raw, administeredCluster(config.CertData, config.CertFile))
	status, err := r.cluster.Ask(ctx)
	switch {
	case err != nil:
		return err
	case status.Leader == "":
		return errors.New("the cluster has no leader; see `sheepctl cluster status`")
	}
	for _, s := range status.Servers {
		if s.Error == "" {
			r.urls = slices.Insert(r.urls, 0, s.URL)
		} else {
			r.urls = append(r.urls, s.URL)
		}
	}
	fmt.Fprintln(r.ErrOut, passphraseFirst)
	return nil
}

// post tries one server after the other. Each request of a rotation may arrive twice.
func (r *caRotation) post(ctx context.Context, path string, in, out any) error {
	var errs []error
	for i, url := range r.urls {
		attempt, cancel := context.WithTimeout(ctx, caRequestTimeout)
		err := apiclient.CallServer(attempt, r.cluster.ConfigFor(url), http.MethodPost, path, in, out)
		cancel()
		if err == nil {
			r.urls[0], r.urls[i] = url, r.urls[0]
			return nil
		}
		response, responded := errors.AsType[*apiclient.ResponseError](err)
		if responded && slices.Contains([]int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden}, response.Status) {
			return fmt.Errorf("%w: %w", join.ErrRefused, err)
		}
		errs = append(errs, err)
	}
	return cmp.Or(errors.Join(errs...), errors.New("the cluster reports no servers"))
}

// SaveAdmin is that of join.OperatorFile.
func (r *caRotation) SaveAdmin(cert, key []byte) error {
	r.begun = true
	return saveAdmin(r.users, r.cluster.Config, cert, key)
}

// SaveCA is that of join.OperatorFile. An entry that trusts another CA, such as a proxy's, stays as it is.
func (r *caRotation) SaveCA(bundle []byte, needsName bool) error {
	var serverName string
	if needsName {
		serverName = pki.ServerName
	}
	r.begun = true
	for _, file := range slices.Sorted(maps.Keys(r.entries)) {
		if err := kubeconfig.SaveCA(file, r.entries[file], bundle, serverName); err != nil {
			return err
		}
	}
	if config := r.cluster.Config; len(r.entries) > 0 && !config.Insecure {
		config.CAFile, config.CAData, config.ServerName = "", bundle, cmp.Or(config.ServerName, serverName)
	}
	return nil
}

// report says what is left to do. Listing the grants also proves the new credentials.
func (r *caRotation) report(ctx context.Context, status join.CAStatus, operator *join.CAOperator) error {
	r.say("the cluster has a new CA, new certificates, join tokens and token keys, and a new data key; it refuses the old ones")
	files := slices.AppendSeq(slices.Collect(maps.Keys(r.entries)), maps.Values(r.users))
	slices.Sort(files)
	for _, file := range slices.Compact(files) {
		r.say("renewed your kubeconfig %s", file)
	}
	if len(operator.Without) > 0 {
		r.say("when they run again, `sheepctl cluster up` brings these machines back with their pods and volumes: %s",
			strings.Join(operator.Without, ", "))
	}
	for _, name := range operator.Removed {
		r.say("if server %s was stolen after this replacement had begun, it has the new key: run this command again", name)
	}
	if pods := status.BridgedPods; len(pods) > 0 {
		r.say("The old CA cannot vouch for the new one, so all pods also trust it as a server's CA until these have restarted: %s",
			strings.Join(pods, ", "))
	}
	r.say("%s", stillToDo)

	client, err := kubernetes.NewForConfig(r.cluster.ConfigFor(r.urls[0]))
	if err != nil {
		return err
	}
	grants, err := (&grant.Manager{Client: client, Warnings: r.ErrOut}).List(ctx)
	if err != nil {
		return fmt.Errorf("the CA is replaced, and all access grants must be renewed; see `sheepctl access list`: %w", err)
	}
	grants = slices.DeleteFunc(grants, func(g grant.Grant) bool { return g.Status == "Expired" || g.Status == "Revoked" })
	if len(grants) > 0 {
		r.say("Renew these access grants with `sheepctl access revoke NAME`, and then `sheepctl access grant NAME`:")
	}
	for _, g := range grants {
		r.say("  %s: %s, until %s", g.Name, g.RoleText(), g.Expires.Format(time.DateOnly))
	}
	return nil
}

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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	certutil "k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

const (
	// caRequestTimeout limits a request to one server. The removal of a server may wait for 10 s.
	caRequestTimeout = 20 * time.Second
	// caPoll separates two looks at what follows a replacement.
	caPoll = 500 * time.Millisecond
	// firstHoldingRelease is the oldest whose servers hold backups back, and whose agents wait for slow readers of tokens.
	firstHoldingRelease = "v0.12.0-0"
)

// finalStatuses are those of a request that is not worth repeating.
var finalStatuses = []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusUnprocessableEntity}

const stillToDo = `A server's disk also gives away what only you can replace:
- The S3 key of the backups, with which a thief can delete them: see "sheepctl backup schedule --help".
- Your applications' Secrets: passwords, TLS keys, and the credentials of registries and of notification targets.
- What a thief may have created until now. Check the machines, the RBAC bindings, the backup target and the audit log.
These have stopped working:
- Other copies of admin.kubeconfig, and of the join tokens. Copy them from a server again.
- Users' certificates from signing requests, and copies of service account tokens. Token Secrets have new tokens, unless immutable.
- Programs in pods that read their token only once, such as those with Ruby's kubeclient. Restart them.
- The token keys that you have uploaded to other services. Give those the new CA too.
A backup from before brings the old CA back if it is restored on blank machines, so make one now: sheepctl backup now`

func newRotateCACommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	r := &caRotation{IOStreams: streams, client: c}
	cmd := &cobra.Command{
		Use:   "rotate-ca",
		Short: "Replace the CA and all other keys that a server's disk gives away",
		Long: "Replace the CA's key, all certificates, the join tokens, the keys of service account tokens, the data key, the keys\n" +
			"of the ACME accounts, and the backup passphrase. Use it when a server's disk or a backup may be in the wrong hands,\n" +
			"after you have removed that machine.\n\n" +
			"Pods keep running, and your kubeconfig is renewed. It takes about seven minutes, because pods must read their new\n" +
			"tokens. Meanwhile the old key stays valid, and no machine can join.\n" +
			"It waits for machines that are off, and names them. After an interruption, run it again: it continues.\n" +
			"At the end it lists the access grants to renew, and what only you can replace.",
		Example: "  sheepctl cluster rotate-ca --new-passphrase-file new.pass\n  sheepctl cluster rotate-ca --without d --now",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if slices.Contains(r.without, "") {
				return errors.New("--without has an empty name: list machines as a,b")
			}
			if err := r.prepare(cmd.Context()); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
			note := beginNote(cmd)
			operator := &join.CAOperator{
				Post: r.post, Kubeconfig: r, Without: r.without, Now: r.now, Flags: r.flags(), AfterRefusal: r.changePassphrase, Say: r.say,
			}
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
	cmd.Flags().StringSliceVar(&r.without, "without", nil,
		"go on without these machines, and remove their servers if they do not respond; \"sheepctl cluster up\" brings them back later")
	cmd.Flags().StringVar(&r.passphraseFile, "new-passphrase-file", "",
		"file with the next passphrase of the backups, which a backup target needs; a missing file is created with a random one")
	cmd.Flags().BoolVar(&r.now, "now", false,
		"do not wait until pods have read their new tokens; the API refuses their old ones, for up to six minutes")
	return cmd
}

// caRotation is the kubeconfig and the connection of a join.CAOperator.
type caRotation struct {
	genericiooptions.IOStreams
	client         *apiclient.Client
	without        []string
	now            bool
	passphraseFile string

	cluster      survey.Cluster
	urls         []string            // the one that has responded last is first
	users        map[string]string   // the file of each administrator
	entries      map[string][]string // the cluster's entries in each file
	passphrase   backup.Passphrase   // of passphraseFile
	accounts     map[string][]byte   // the old keys of the ACME accounts
	ownBackupDir string              // the leader's --backup-dir
	needsBridge  bool                // the old CA has the path length 0
	begun        bool                // the kubeconfig was changed
}

// config has the present credentials, for the server that has responded last.
func (r *caRotation) config() *rest.Config { return r.cluster.ConfigFor(r.urls[0]) }

// flags is that of join.CAOperator.
func (r *caRotation) flags() (text string) {
	if r.passphraseFile != "" {
		text = " --new-passphrase-file " + remote.Quote(r.passphraseFile)
	}
	if r.now {
		text += " --now"
	}
	return text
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
	return r.announce(ctx, status.Members)
}

// announce checks what the replacement needs, and says what it will cost.
func (r *caRotation) announce(ctx context.Context, members []wire.Member) error {
	var status join.CAStatus
	if err := r.post(ctx, join.PathRotateCA, join.CARequest{Without: r.without}, &status); err != nil {
		return err
	}
	if err := status.Check(); err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(r.config())
	if err != nil {
		return err
	}
	if status.Phase == join.CADone {
		if err := r.checkReleases(ctx, client, members); err != nil {
			return err
		}
	}
	if r.accounts, err = accountKeys(ctx, client); err != nil {
		return fmt.Errorf("list the ACME accounts: %w", err)
	}
	if err := r.preparePassphrase(ctx, status.Phase); err != nil {
		return err
	}
	roots, err := certutil.ParseCertsPEM([]byte(status.Bundle))
	if err != nil {
		return fmt.Errorf("read the cluster's CA: %w", err)
	}
	r.needsBridge = slices.ContainsFunc(roots, pki.NeedsBridge) || (status.Bridge && status.Phase == join.CARefuse)
	if r.needsBridge {
		return r.listOldCAFiles(ctx, client)
	}
	return nil
}

// checkReleases leaves out the machines that have not responded.
func (r *caRotation) checkReleases(ctx context.Context, client kubernetes.Interface, members []wire.Member) error {
	isOlder := func(text string) bool {
		v, err := version.ParseSemantic(text)
		return err == nil && v.LessThan(version.MustParseSemantic(firstHoldingRelease))
	}
	const remedy = "run `sheepctl cluster upgrade` first"
	for _, m := range members {
		if isOlder(m.Version) {
			return fmt.Errorf("server %s has %s, which would upload the new CA key with the old passphrase: %s", m.Name, m.Version, remedy)
		}
	}
	if r.now {
		return nil
	}
	nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, node := range nodes.Items {
		release := support.VersionInKubernetes(node.Status.NodeInfo.KubeletVersion)
		if isOlder(release) && !slices.Contains(r.without, node.Name) {
			return fmt.Errorf("node %s has %s, which gives pods too little time to read their new tokens: %s, or give --now", node.Name, release, remedy)
		}
	}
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
		if slices.Contains(finalStatuses, rpc.ResponseStatus(err)) {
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

// report says what is left to do.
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
	client, err := kubernetes.NewForConfig(r.config())
	if err != nil {
		return err
	}
	r.reportBackups(ctx)
	r.nameOwnBackups()
	r.reportAccounts(ctx, client)
	r.reportClients(status)
	r.reportPrivateCA(ctx, client)
	r.say("%s", stillToDo)
	return r.reportGrants(ctx, client)
}

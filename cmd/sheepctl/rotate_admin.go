package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	certutil "k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

const notRotated = "Access grants, other users' certificates, service account tokens and join tokens stay valid.\n" +
	"So does the CA key, which every server and backup has: if it has leaked, run `sheepctl cluster rotate-ca`.\n" +
	"Restoring an older backup without the old servers' data, as on blank machines, brings the old\n" +
	"credentials back, so take a new backup."

func newRotateAdminCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-admin",
		Short: "Revoke all copies of admin.kubeconfig, and renew yours and the servers'",
		Long: "Revoke all copies of admin.kubeconfig, and close their watches and sessions. Your kubeconfig gets a new\n" +
			"key first, so it keeps working; after an interruption, run the command again. Each server renews its\n" +
			"own admin.kubeconfig, and one that is down does so when it returns.\n\n" + notRotated,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := &adminRotation{IOStreams: streams}
			note := beginNote(cmd)
			if err := r.prepare(cmd.Context(), c); err != nil {
				return fmt.Errorf("nothing was revoked: %w", err)
			}
			if err := r.post(cmd.Context(), join.PathRotateAdmin, nil, &struct{}{}); err != nil {
				return fmt.Errorf("the old credentials may still be valid; run the command again: %w", err)
			}
			fmt.Fprintln(r.Out, "revoked all other administrator credentials")
			err := r.confirm(cmd.Context())
			r.cluster.Record(cmd.Context(), note(err), streams.ErrOut)
			fmt.Fprintln(r.Out, notRotated)
			return err
		},
	}
}

// adminRotation takes the steps that join.PathRotateAdmin describes.
type adminRotation struct {
	genericiooptions.IOStreams
	cluster survey.Cluster
	servers []survey.Server
}

// prepare gets new credentials, saves them, and uses them from then on.
func (r *adminRotation) prepare(ctx context.Context, c *apiclient.Client) (err error) {
	if r.cluster, err = c.Cluster(); err != nil {
		return err
	}
	files, err := adminUsers(c, r.cluster.Config)
	if err != nil {
		return err
	}
	status, err := r.cluster.Ask(ctx)
	switch {
	case err != nil:
		return err
	case status.Leader == "":
		return errors.New("the cluster has no leader; see `sheepctl cluster status`")
	}
	if err := support.CheckMembers(status.Members); err != nil { // it might still accept the old credentials
		return err
	}
	r.servers = status.Servers
	cert, key, err := join.IssueAdmin(ctx, r.post)
	if err != nil {
		return err
	}
	if err := saveAdmin(files, r.cluster.Config, cert, key); err != nil {
		return fmt.Errorf("save the new credentials: %w", err)
	}
	for _, user := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(r.Out, "saved new credentials for %s in %s\n", user, files[user])
	}
	return nil
}

// saveAdmin gives the credentials to each user's file, and then to the configuration.
func saveAdmin(files map[string]string, config *rest.Config, cert, key []byte) error {
	for _, user := range slices.Sorted(maps.Keys(files)) {
		if err := kubeconfig.SaveCredentials(files[user], user, cert, key); err != nil {
			return err
		}
	}
	config.CertFile, config.CertData = "", cert
	config.KeyFile, config.KeyData = "", key
	return nil
}

// post tries one server after the other. Both requests of a rotation may arrive twice.
func (r *adminRotation) post(ctx context.Context, path string, in, out any) error {
	errs := []error{errors.New("no server has accepted the request")}
	for _, s := range r.servers {
		if s.Error != "" || s.Leader == "" {
			continue
		}
		err := apiclient.CallServer(ctx, r.cluster.ConfigFor(s.URL), http.MethodPost, path, in, out)
		if err == nil {
			return nil
		}
		errs = append(errs, fmt.Errorf("server %s: %w", s.Name, err))
	}
	return errors.Join(errs...)
}

// confirm fails for a server that responds, but has not followed the rotation.
func (r *adminRotation) confirm(ctx context.Context) error {
	const meanwhile = "Until it hears from the leader, it accepts the old credentials for what needs no quorum, such as its stored backups"
	var errs []error
	for _, s := range r.servers {
		if s.Error != "" {
			fmt.Fprintf(r.ErrOut, "Warning: server %s does not respond, and will renew its %s by itself. %s\n", s.Name, join.KubeconfigFile, meanwhile)
			continue
		}
		if err := apiclient.CallServer(ctx, r.cluster.ConfigFor(s.URL), http.MethodGet, join.PathRotateAdmin, nil, &struct{}{}); err != nil {
			errs = append(errs, fmt.Errorf("server %s has not confirmed the rotation: %w. %s: reconnect it, or stop it", s.Name, err, meanwhile))
			continue
		}
		fmt.Fprintf(r.Out, "server %s refuses them, and has renewed its %s\n", s.Name, join.KubeconfigFile)
	}
	return errors.Join(errs...)
}

// adminUsers returns the file of each kubeconfig user that is an administrator of config's cluster.
func adminUsers(c *apiclient.Client, config *rest.Config) (map[string]string, error) {
	raw, err := c.Flags.ToRawKubeConfigLoader().RawConfig()
	if err != nil {
		return nil, err
	}
	files, cluster := map[string]string{}, administeredCluster(config.CertData, config.CertFile)
	for name, user := range raw.AuthInfos {
		if administeredCluster(user.ClientCertificateData, user.ClientCertificate) == cluster {
			files[name] = user.LocationOfOrigin
		}
	}
	if cluster == "" || len(files) == 0 {
		return nil, fmt.Errorf("your kubeconfig has no administrator certificate: use a server's %s, or a copy of it", join.KubeconfigFile)
	}
	return files, nil
}

// administeredCluster returns the cluster ID of an administrator's certificate, and "" for anything else.
func administeredCluster(data []byte, file string) string {
	certs, err := certutil.ParseCertsPEM(data)
	if err != nil {
		certs, err = certutil.CertsFromFile(file)
	}
	if err != nil {
		return ""
	}
	id, err := pki.FromCertificate(certs[0])
	if err != nil || id.Role != pki.RoleAdmin {
		return ""
	}
	return id.ClusterID
}

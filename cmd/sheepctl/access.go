package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/grant"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newAccessCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	root := &cobra.Command{
		Use:   "access",
		Short: "Give a colleague a kubeconfig with a role and an expiry, list and revoke them",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(newGrantCommand(c, streams), newListGrantsCommand(c, streams), newRevokeCommand(c, streams))
	return root
}

func newGrantManager(c *apiclient.Client, warnings io.Writer) (*grant.Manager, error) {
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	m := &grant.Manager{Warnings: warnings}
	if m.Client, err = kubernetes.NewForConfig(config); err != nil {
		return nil, err
	}
	m.Cluster, err = c.Cluster()
	return m, err
}

func newGrantCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var r grant.Request
	cmd := &cobra.Command{
		Use:   "grant NAME",
		Short: "Write a kubeconfig with a role and an expiry, or renew one",
		Long: "Write a kubeconfig with a role and an expiry. It names all servers, and works with sheepctl and kubectl.\n" +
			"The role holds in the namespace of --namespace, or in the whole cluster without that flag.\n\n" +
			"The roles view (reads all but Secrets), edit (also changes workloads and Secrets), admin (also\n" +
			"manages RBAC in a namespace) and cluster-admin (everything) are built in. Only the backups'\n" +
			"passphrase, downloads of backups and the cluster's keys need admin.kubeconfig.\n\n" +
			"With another namespace, the role is added to the grant, and all its kubeconfigs gain it. The expiry\n" +
			"is that of the whole grant. It stays unless you give --expires, and a new file is written.\n\n" +
			"Repeating the command with the same role and namespace renews the grant. Earlier kubeconfigs work\n" +
			"until their own expiry, and a revocation ends them all.\n\n" +
			"If the role can create pods, the namespace gets the Pod Security level baseline, unless it has a level,\n" +
			"its workloads need more, or it is kube-system. Warnings say what the holder can reach beyond the role.",
		Example: "  sheepctl access grant support\n  sheepctl access grant developer --role edit --namespace shop --expires 90d\n" +
			"  sheepctl access grant developer --role view --namespace billing",
		Args: usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.HasLifetime, r.HasFile = cmd.Flags().Changed("expires"), r.File != ""
			r.Name, r.Namespace, r.File = args[0], *c.Flags.Namespace, cmp.Or(r.File, args[0]+".kubeconfig")
			if r.Namespace == "" && cmd.Flags().Changed("namespace") { // as from a variable that is not set
				return errors.New("--namespace is empty: name one, or leave the flag out to grant the role in the whole cluster")
			}
			m, err := newGrantManager(c, streams.ErrOut)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			g, err := m.Grant(ctx, r)
			if err != nil {
				return err
			}
			if g.PodSecurity != "" {
				fmt.Fprintf(streams.ErrOut, "namespace %s enforces Pod Security %s: nobody can create privileged or hostPath pods there\n", r.Namespace, g.PodSecurity)
			}
			_, err = io.WriteString(streams.Out, describeGrant(g, r))
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&r.Role, "role", "view", "ClusterRole to grant, or a Role of the namespace")
	f.DurationVar(&r.Lifetime, "expires", 30*24*time.Hour, "How long the kubeconfig works, such as 8h or 90d; at most 365d")
	f.StringVar(&r.File, "file", "", "Where to write the kubeconfig; it must not exist (default: NAME.kubeconfig)")
	shareDurationParser(f.Lookup("expires"))
	return cmd
}

// describeGrant says what a request has done.
func describeGrant(g *grant.Grant, r grant.Request) string {
	var text strings.Builder
	if g.Added != (grant.Role{}) {
		fmt.Fprintf(&text, "added the role %s; all earlier kubeconfigs of %s gain it\n", g.Added, g.Name)
	}
	if g.Renewed {
		fmt.Fprintf(&text, "renewed the access of %s; earlier kubeconfigs work until they expire\n", g.Name)
	}
	fmt.Fprintf(&text, "%s has %s until %s\n", g.Name, theRoles(g), g.Expires.Format(time.RFC3339))
	if g.HasFile {
		fmt.Fprintf(&text, "wrote %s; send it privately, because it works like a password\n", r.File)
	} else if r.HasLifetime {
		fmt.Fprintf(&text, "the expiry stays, because %s exists; to extend it, repeat the command with another --file\n", r.File)
	}
	return text.String()
}

func theRoles(g *grant.Grant) string {
	if len(g.Roles) > 1 {
		return "the roles " + g.RoleText()
	}
	return "the role " + g.RoleText()
}

func newListGrantsCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List who was granted access, with roles and expiry",
		Long: "List who was granted access, with roles and expiry. With --namespace it lists those who have a role\n" +
			"there. Users with a client certificate, OIDC users and service accounts are not listed.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			m, err := newGrantManager(c, streams.ErrOut)
			if err != nil {
				return err
			}
			grants, err := m.List(cmd.Context())
			if err != nil {
				return err
			}
			if namespace := *c.Flags.Namespace; namespace != "" {
				grants = slices.DeleteFunc(grants, func(g grant.Grant) bool {
					return !slices.ContainsFunc(g.Roles, func(r grant.Role) bool { return r.Namespace == "" || r.Namespace == namespace })
				})
			}
			if len(grants) == 0 && (output == "" || output == "wide") {
				fmt.Fprintln(streams.ErrOut, "Nobody was granted access. See `sheepctl access grant --help`.")
				return nil
			}
			var names []string
			for _, g := range grants {
				names = append(names, g.Name)
			}
			return printing.List(streams.Out, output, grants, names, func(w *screen.Columns, wide bool) { printGrants(w, grants, wide) })
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, yaml, name or wide")
	return cmd
}

func printGrants(w *screen.Columns, grants []grant.Grant, wide bool) {
	row := func(name, status, expires, roles, granted, user string) {
		cells := []string{name, status, expires, roles}
		if wide {
			cells = append(cells, granted, user)
		}
		w.Row(cells...)
	}
	row("NAME", "STATUS", "EXPIRES", "ROLES", "GRANTED", "USER")
	for _, g := range grants {
		expires := "<unknown>"
		if !g.Expires.IsZero() {
			expires = g.Expires.Format(time.RFC3339)
		}
		row(g.Name, g.Status, expires, g.RoleText(), g.Granted.Format(time.RFC3339), g.User)
	}
}

func newRevokeCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke NAME...",
		Short: "Revoke a kubeconfig on all servers, and close its watches and sessions",
		Long: "Revoke a kubeconfig on all servers, and close its watches and sessions. It stays revoked when the name\n" +
			"is granted again. What its user has created stays, service accounts and their tokens included.\n" +
			"With --namespace it takes only the role there, or the whole grant if that is its last role.\n" +
			"A server that is cut off from the others refuses it too, except for status, diagnosis and drills.\n" +
			"Restoring an older backup without the old servers' data, as on blank machines, brings the access\n" +
			"back until it expires: revoke it again.",
		Args: usage.AtLeastOne,
		RunE: func(cmd *cobra.Command, names []string) error {
			namespace := *c.Flags.Namespace
			if namespace == "" && cmd.Flags().Changed("namespace") { // as from a variable that is not set
				return errors.New("--namespace is empty: name one, or leave the flag out to revoke all roles")
			}
			m, err := newGrantManager(c, streams.ErrOut)
			if err != nil {
				return err
			}
			var errs []error
			for _, name := range names {
				var left *grant.Grant
				if namespace == "" {
					err = m.Revoke(cmd.Context(), name)
				} else {
					left, err = m.RevokeIn(cmd.Context(), name, namespace)
				}
				switch {
				case err != nil:
					errs = append(errs, err)
				case left != nil:
					fmt.Fprintf(streams.Out, "revoked the role of %s in namespace %s; %[1]s keeps %[3]s\n", name, namespace, theRoles(left))
				default:
					fmt.Fprintf(streams.Out, "revoked the access of %s\n", name)
				}
			}
			return errors.Join(errs...)
		},
	}
}

package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/dynamic"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/nsrestore"
)

func newRestoreNamespaceCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	backups := &objectBackups{c: c, streams: streams}
	r := &nsrestore.Restore{Backups: backups, Volumes: volumeRoutes{c}, Out: streams.Out, Progress: streams.ErrOut}
	var at, output string
	cmd := &cobra.Command{
		Use:   "restore-namespace NAMESPACE [BACKUP]",
		Short: "Restore the objects and volumes of one namespace into the running cluster",
		Long: "Restore the objects, Secrets, volumes and imported images of one namespace. A deleted namespace comes back\n" +
			"as it was at its deletion, for 7 days. Any other comes from the newest backup that has it. The command\n" +
			"prints its plan, creates what is missing, and waits for the pods. It deletes nothing, and changes existing\n" +
			"objects only with --overwrite. It fails if anything cannot be restored. To continue, repeat it.\n" +
			"With -o it only prints the backup's objects, Secrets included." + backupRefHelp,
		Example: "  sheepctl backup restore-namespace shop\n" +
			"  sheepctl backup restore-namespace shop --at 2026-05-01T06:00:00Z --dry-run\n" +
			"  sheepctl backup restore-namespace shop --only secret/db -o yaml",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := parseNamespaceRequest(cmd, &r.Request, args, at); err != nil {
				return err
			}
			backups.namespace = r.Namespace
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			if !cmd.Flags().Changed("output") {
				return restoreNamespace(ctx, c, r)
			}
			if !slices.Contains([]string{"yaml", "json", "name"}, output) {
				return fmt.Errorf("-o %q: give yaml, json or name", output)
			}
			if r.Overwrite {
				return errors.New("-o only prints the objects: leave out --overwrite")
			}
			saved, err := nsrestore.Choose(ctx, backups, r.Request, streams.ErrOut)
			if err != nil {
				return err
			}
			fmt.Fprintf(streams.ErrOut, "# from %s\n", saved)
			for _, warning := range saved.Warnings() {
				fmt.Fprintln(streams.ErrOut, "# Warning:", warning)
			}
			return printManifests(streams.Out, output, saved.Manifests())
		},
	}
	backups.source.AddFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&at, "at", "", "Use the last backups up to a time such as 2026-05-01T06:00:00Z (default: the newest)")
	f.StringSliceVar(&r.Only, "only", nil,
		"Restore or print only these objects, each as KIND or KIND/NAME; a workload is restored with its missing claims")
	f.BoolVar(&r.Overwrite, "overwrite", false,
		"Replace the objects that differ, and give existing claims new volumes; their old volumes are retained")
	f.BoolVar(&r.DryRun, "dry-run", false, "Print the plan, and change nothing")
	f.DurationVar(&r.Timeout, "timeout", 5*time.Minute, "How long to wait for volumes and pods while nothing advances")
	f.StringVarP(&output, "output", "o", "", "Print the objects instead of restoring them: yaml, json or name")
	return cmd
}

// parseNamespaceRequest refuses empty values. They come from unset variables, and would widen the request.
func parseNamespaceRequest(cmd *cobra.Command, req *nsrestore.Request, args []string, at string) (err error) {
	req.Namespace = args[0]
	if len(args) > 1 {
		req.Backup = args[1]
	}
	malformed := func(selector string) bool { return slices.Contains(strings.Split(selector, "/"), "") }
	switch {
	case len(validation.IsDNS1123Label(req.Namespace)) > 0:
		return fmt.Errorf("%q is no valid name of a namespace", req.Namespace)
	case cmd.Flags().Changed("namespace") && cmd.Flag("namespace").Value.String() != req.Namespace:
		return errors.New("a namespace is restored under its own name: leave out --namespace")
	case len(args) > 1 && req.Backup == "":
		return errors.New("the name of the backup is empty: give one, or leave it out")
	case cmd.Flags().Changed("only") && (len(req.Only) == 0 || slices.ContainsFunc(req.Only, malformed)):
		return errors.New("--only takes KIND or KIND/NAME, such as secret/db")
	case !cmd.Flags().Changed("at"):
		return nil
	case req.Backup != "":
		return errors.New("give either a backup or --at")
	}
	req.At, err = time.Parse(time.RFC3339, at)
	if err != nil || req.At.IsZero() {
		return fmt.Errorf("--at %q is no time such as 2026-05-01T06:00:00Z: see `sheepctl backup list -o wide`", at)
	}
	return nil
}

func restoreNamespace(ctx context.Context, c *apiclient.Client, r *nsrestore.Restore) error {
	if r.Timeout <= 0 {
		return errors.New("--timeout must be positive")
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return err
	}
	if r.Core, err = coreclient.NewForConfig(config); err != nil {
		return err
	}
	if r.Dynamic, err = dynamic.NewForConfig(config); err != nil {
		return err
	}
	return r.Run(ctx)
}

func printManifests(w io.Writer, output string, manifests []*unstructured.Unstructured) error {
	var printer printers.ResourcePrinter = &printers.YAMLPrinter{}
	switch output {
	case "name":
		printer = &printers.NamePrinter{}
	case "json":
		list := &unstructured.UnstructuredList{Object: map[string]any{"apiVersion": "v1", "kind": "List"}}
		for _, m := range manifests {
			list.Items = append(list.Items, *m)
		}
		return new(printers.JSONPrinter).PrintObj(list, w)
	}
	for _, m := range manifests {
		if err := printer.PrintObj(m, w); err != nil {
			return err
		}
	}
	return nil
}

// objectBackups implements nsrestore.Backups.
type objectBackups struct {
	c       *apiclient.Client
	streams genericiooptions.IOStreams
	source  Source
	// namespace is the one whose last states are listed.
	namespace string
}

func (o *objectBackups) List(ctx context.Context) ([]backup.Entry, error) {
	if o.source.s3.given() {
		return nil, errors.New("the --s3 flags need a backup of the form s3://BUCKET/PREFIX")
	}
	report, err := fetchReportWith(ctx, o.c, url.Values{backup.QueryDeleted: {o.namespace}})
	if err != nil {
		return nil, err
	}
	PrintProblems(o.streams.ErrOut, backupProblems(report)) // a newer backup may be out of reach
	entries := slices.DeleteFunc(slices.Concat(report.Deleted, report.Backups), func(e backup.Entry) bool {
		otherPassphrase := e.Kind == backup.KindFlags && report.Schedule.Revision != 0
		return e.Cluster != report.ClusterID || otherPassphrase
	})
	// No clock moves a revision back. A last state stays before a backup of the same revision.
	slices.SortStableFunc(entries, func(a, b backup.Entry) int { return cmp.Compare(b.Revision, a.Revision) })
	return entries, nil
}

func (o *objectBackups) Read(ctx context.Context, name, namespace string) (*nsrestore.Saved, error) {
	if _, err := os.Stat(name); err != nil && backup.IsDeletedName(name) {
		return o.readDeleted(ctx, name, namespace)
	}
	f, err := o.source.Fetch(ctx, o.c, o.streams, name)
	if err != nil {
		return nil, err
	}
	defer f.Remove()
	return f.readNamespace(name, namespace)
}

func (f *Fetched) readNamespace(name, namespace string) (*nsrestore.Saved, error) {
	if f.header.Namespace != "" {
		last, err := f.Passphrase.OpenDeleted(f.Path)
		if err != nil {
			return nil, f.Named(err)
		}
		return nsrestore.ReadDeleted(last, name, namespace)
	}
	b, err := f.open()
	if err != nil {
		return nil, err
	}
	return nsrestore.Read(b, name, namespace)
}

// readDeleted tries each server's copy of a last state. The largest comes first, because a server that has just
// started may have missed what was deleted before the namespace.
func (o *objectBackups) readDeleted(ctx context.Context, name, namespace string) (*nsrestore.Saved, error) {
	report, err := fetchReportWith(ctx, o.c, url.Values{backup.QueryDeleted: {namespace}, "summary": {"true"}})
	if err != nil {
		return nil, err
	}
	copies := slices.DeleteFunc(report.Deleted, func(e backup.Entry) bool { return e.Name != name })
	if len(copies) == 0 {
		return nil, fmt.Errorf("no server that responds has %s as a state of namespace %s", name, namespace)
	}
	slices.SortStableFunc(copies, func(a, b backup.Entry) int { return cmp.Compare(b.Bytes, a.Bytes) })
	var failures error
	for _, e := range copies {
		saved, err := o.readCopy(ctx, e, namespace)
		if err == nil {
			return saved, nil
		}
		failures = errors.Join(failures, err)
	}
	return nil, failures
}

func (o *objectBackups) readCopy(ctx context.Context, e backup.Entry, namespace string) (_ *nsrestore.Saved, err error) {
	f := &Fetched{}
	defer f.Remove()
	if err := f.download(o.streams, func(w io.Writer) error { return f.fromEntry(ctx, o.c, e, w) }); err != nil {
		return nil, err
	}
	if f.header, err = backup.ReadHeader(f.Path); err != nil {
		return nil, f.Named(err)
	}
	if err := o.source.readPassphrase(ctx, o.c, o.streams, f); err != nil {
		return nil, err
	}
	return f.readNamespace(e.Name, namespace)
}

// volumeRoutes implements nsrestore.Volumes.
type volumeRoutes struct{ c *apiclient.Client }

func (v volumeRoutes) Catalog(ctx context.Context) ([]volumebackup.Backup, error) {
	return clusterVolumes(v.c).Catalog(ctx)
}

func (v volumeRoutes) Status(ctx context.Context) (volumebackup.Status, error) {
	return VolumeStatus(ctx, v.c)
}

func (v volumeRoutes) Restore(ctx context.Context, req volumebackup.RestoreRequest) (r volumebackup.Restore, err error) {
	err = v.c.Call(ctx, http.MethodPost, volumebackup.PathRestore, req, &r)
	return r, err
}

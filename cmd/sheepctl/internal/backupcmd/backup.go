// Package backupcmd is `sheepctl backup`. Only package main imports it: for the command, and for the
// flags that name a backup or its passphrase in `cluster restore` and `cluster upgrade`.
//
//	backup.go             the command tree; save, inspect and restore
//	schedule.go           schedule and passphrase
//	now.go                now
//	list.go               list
//	verify.go             verify; verify_volumes.go reads the data of the volumes
//	volumes.go            volumes, and the requests for volume backups
//	restore_volume.go     restore-volume; package volumerestore does the work
//	restore_namespace.go  restore-namespace; package nsrestore does the work
//	forget_volume.go      forget-volume
//	source.go             finds and downloads the backup that an argument names
//	passphrase.go         reads a passphrase from a file or the terminal
//	s3.go                 the flags and credentials of an S3 server
package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"sort"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
	"github.com/shepherd-project/shepherd/fsm"
)

// New returns the command `sheepctl backup`.
func New(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	root := &cobra.Command{
		Use:   "backup",
		Short: "Schedule, save, verify and restore backups of the whole cluster",
		Long: "Schedule, save, verify and restore backups of the whole cluster. A backup is one file with everything\n" +
			"that a blank machine needs: all objects, the cluster's CA with its key, and the join tokens' records.\n" +
			"Anyone with the file, and its passphrase if it is encrypted, has administrator access to the cluster.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(newScheduleCommand(c, streams), newNowCommand(c, streams), newPassphraseCommand(c, streams), newListCommand(c, streams),
		newSaveCommand(c, streams), newVerifyCommand(c, streams), newInspectCommand(c, streams), newRestoreCommand(c, streams),
		newVolumesCommand(c, streams), newRestoreVolumeCommand(c, streams), newRestoreNamespaceCommand(c, streams), newForgetVolumeCommand(c, streams))
	return root
}

func newSaveCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var pass PassphraseFlags
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save the cluster into a file, encrypted with a passphrase",
		Long: "Save the cluster into a file. It holds everything that was acknowledged before. The passphrase is\n" +
			"read from --passphrase-file, or asked for on a terminal. The file is verified before it is\n" +
			"renamed to FILE, so an interrupted save leaves FILE unchanged.",
		Example: "  sheepctl backup save cluster.backup --passphrase-file pass\n  sheepctl backup save cluster.backup --no-encryption",
		Args:    usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			secret, err := pass.Read(streams, true)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			b, err := backup.Save(args[0], secret, func(w io.Writer) error {
				return c.Stream(ctx, backup.Path, func(r io.Reader) error { return backup.Copy(w, r, secret) })
			})
			if err != nil {
				return fmt.Errorf("no backup was saved: %w", err)
			}
			if b.Header.Encryption == nil {
				fmt.Fprintf(streams.ErrOut, "Warning: %s is not encrypted and holds the cluster's CA key and all Secrets: store it securely.\n", args[0])
			}
			if b.Newer != nil {
				fmt.Fprintln(streams.ErrOut, "Note: the servers are newer than this sheepctl. Restore this backup with the sheepctl of their release.")
			}
			objects := fmt.Sprintf("%d objects", countObjects(b.Store.View()))
			if b.Store.Err() != nil {
				objects = "checksum and keys verified, objects not read"
			}
			_, err = fmt.Fprintf(streams.Out, "%s: cluster %s, revision %d, %s\n", args[0], b.Header.ClusterID, b.Header.Revision, objects)
			return err
		},
	}
	pass.AddFlags(cmd)
	cmd.Flags().BoolVar(&pass.None, "no-encryption", false, "Save an unencrypted file; anyone who can read it gets the cluster's keys and Secrets")
	return cmd
}

func newInspectCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var source Source
	cmd := &cobra.Command{
		Use:   "inspect BACKUP",
		Short: "Check the checksums of a backup and show its contents",
		Long: "Verify every checksum of a backup and summarize it. Without the passphrase of an encrypted one\n" +
			"only its outer checksum and its header are checked." + backupRefHelp,
		Example: "  sheepctl backup inspect cluster.backup --passphrase-file pass",
		Args:    usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := source.fetchFile(cmd.Context(), c, streams, args[0])
			if err != nil {
				return err
			}
			defer f.Remove()
			var b *backup.Backup
			switch err := source.readPassphrase(cmd.Context(), c, streams, f); {
			case errors.Is(err, errNoPassphrase): // the header is worth showing
			case err != nil:
				return err
			default:
				if b, err = f.open(); err != nil {
					return err
				}
			}
			return printBackup(streams.Out, f.header, b)
		},
	}
	source.AddFlags(cmd)
	return cmd
}

func printBackup(w io.Writer, h backup.Header, b *backup.Backup) error {
	t := screen.NewColumns(w, 2)
	encrypted := "no"
	if h.Encryption != nil {
		encrypted = "yes"
	}
	t.Printf("Cluster:\t%s\nTime:\t%s\nServer:\t%s\nRevision:\t%d\nRestore epoch:\t%d\nEncrypted:\t%s\n",
		h.ClusterID, h.Created.Format(time.RFC3339), h.Server, h.Revision, h.Epoch, encrypted)
	if b == nil {
		t.Printf("Objects:\tnot checked: give --passphrase-file\nChecked:\tthe file's checksum\n")
		return t.Flush()
	}
	if b.Newer != nil {
		t.Printf("Restore:\tneeds a newer sheepctl\n")
	}
	if b.Store.Err() != nil {
		t.Printf("Objects:\tnot read: their format is newer\nChecked:\tthe file's checksum, the keys\n")
		return t.Flush()
	}
	t.Printf("Objects:\t%d\nChecked:\tthe file's checksum, the keys, the state's checksum and hash\n", countObjects(b.Store.View()))
	if err := t.Flush(); err != nil { // a long kind must not move the columns above
		return err
	}
	counts := b.Counts()
	kinds := make([]string, 0, len(counts))
	for k := range counts {
		kinds = append(kinds, k)
	}
	sort.Strings(kinds)
	for _, k := range kinds {
		t.Printf("  %s\t%d\n", k, counts[k])
	}
	return t.Flush()
}

func newRestoreCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var source Source
	var releaseNodes []string
	var laterStates string
	cfg := backup.RestoreConfig{DataDir: os.Getenv("SHEPHERD_DATA_DIR"), Address: "127.0.0.1:9876"}
	if cfg.DataDir == "" {
		cfg.DataDir = "/var/lib/shepherd"
	}
	host, err := os.Hostname()
	if err == nil {
		cfg.Name = host
	}
	cmd := &cobra.Command{
		Use:   "restore BACKUP",
		Short: "Restore a backup into this machine's empty data directory",
		Long: "Restore a backup into this machine's empty data directory. Run it on the machine that will be the\n" +
			"first server; it needs no running cluster. Then:\n\n" +
			"  1. start the server without --bootstrap and --join; the other servers join it\n" +
			"  2. check the restored objects\n" +
			"  3. sheepctl cluster confirm-restore: until then, agents keep pods that are not in the backup,\n" +
			"     no CronJob runs, and no backup is uploaded\n\n" +
			"To test a backup, give --rehearse. That makes another cluster, which can run beside the original.\n\n" +
			"Otherwise stop the old servers first; they must not come back with their data. Existing agents, tokens and\n" +
			"kubeconfigs stay valid. Each restore begins a new restore epoch, in which every resourceVersion\n" +
			"exceeds all earlier ones. A corrupt backup or a wrong passphrase changes nothing." + backupRefHelp,
		Example: "  sheepctl backup restore cluster.backup --passphrase-file pass --data-dir /var/lib/shepherd --name s1",
		Args:    usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := source.Fetch(cmd.Context(), c, streams, args[0])
			if err != nil {
				return err
			}
			defer f.Remove()
			b, err := f.open()
			if err != nil {
				return err
			}
			address, err := input.Address(cfg.Address, "9876")
			if err != nil {
				return fmt.Errorf("--advertise: %q: %w", cfg.Address, err)
			}
			if err := f.setOrigin(cmd.Context(), b, streams.ErrOut); err != nil {
				fmt.Fprintln(streams.ErrOut, "Warning: volumes cannot be restored yet:", err)
			}
			if err := checkHarmless(cmd.Context(), b, cfg); err != nil {
				return fmt.Errorf("nothing was restored: %w", err)
			}
			if laterStates != "" {
				if cfg.LaterStates, err = backup.LoadLaterStates(laterStates); err != nil {
					return fmt.Errorf("nothing was restored: %w", err)
				}
			}
			objects := countObjects(b.Store.View())
			cfg.Address, cfg.Now = address, time.Now()
			done, err := b.RestoreReleasing(cfg, releaseNodes)
			if err != nil {
				return fmt.Errorf("nothing was restored: %w", err)
			}
			if !cfg.Rehearse {
				fmt.Fprintln(streams.Out, done.Protections)
			}
			next := "let the others join, then run `sheepctl cluster confirm-restore`."
			if cfg.Rehearse {
				next = fmt.Sprintf("and use it with `sheepctl --kubeconfig %s/admin.kubeconfig`.\n"+
					"This is a rehearsal: it is the new cluster %s, and no agent or kubeconfig of the original works with it.", cfg.DataDir, done.ClusterID)
			}
			_, err = fmt.Fprintf(streams.Out, "Restored %d objects of cluster %s, saved %s, as server %s in restore epoch %d, revision %d.\n"+
				"Next: start it with `shepherd --mode server --name %s --data-dir %s`, %s\n",
				objects, b.Header.ClusterID, b.Header.Created.Format(time.RFC3339), done.ServerID, done.Epoch, done.Revision, cfg.Name, cfg.DataDir, next)
			return err
		},
	}
	source.AddFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&cfg.DataDir, "data-dir", cfg.DataDir, "The server's data directory, which must hold no server yet")
	f.StringVar(&cfg.Name, "name", cfg.Name, "The server's name")
	f.StringVar(&cfg.Address, "advertise", cfg.Address, "Advertised HOST:PORT of the server; it is updated when the server starts")
	f.StringSliceVar(&releaseNodes, "release-nodes", nil, "Nodes whose names blank machines may take; the Nodes and their pods stay")
	f.BoolVar(&cfg.Rehearse, "rehearse", false, "Test the backup: make a cluster with a new ID and CA, which reaches nothing outside itself and can never be confirmed")
	f.BoolVar(&cfg.HoldVolumes, "hold-volumes", false, "For cluster restore: start no pod on a local volume until that has compared the copies")
	f.Lookup("hold-volumes").Hidden = true
	f.StringVar(&laterStates, "later-states", "", "For cluster restore: the file with what it has read from all old servers")
	f.Lookup("later-states").Hidden = true
	f.Uint64Var(&cfg.Epoch, "epoch", 0, "The new restore epoch, above that of the backup (default: derived from the clock, in steps of 10 seconds)")
	return cmd
}

// checkHarmless refuses a real restore beside its original, and a rehearsal in the data directory of a node.
func checkHarmless(ctx context.Context, b *backup.Backup, cfg backup.RestoreConfig) error {
	if cfg.Rehearse {
		if node := join.PeekAgent(filepath.Join(cfg.DataDir, "agent")); node != "" {
			return fmt.Errorf("%s belongs to node %s of another cluster: rehearse on a spare machine, or give another --data-dir", cfg.DataDir, node)
		}
		return nil
	}
	if s, found := b.RespondingServer(ctx); found {
		return fmt.Errorf("server %s of the backup's cluster still responds at %s. To test the backup beside that cluster, "+
			"give --rehearse. To replace the cluster, stop its servers first", s.Name, s.Address)
	}
	return nil
}

// countObjects leaves out the cluster's internal records, as `backup verify` does.
func countObjects(view *fsm.View) (count int) {
	for o := range view.All() {
		if !o.Key.Internal() {
			count++
		}
	}
	return count
}

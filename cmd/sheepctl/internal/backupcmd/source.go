package backupcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
	"github.com/shepherd-project/shepherd/fsm"
)

// backupRefHelp ends the help of commands that take a backup.
const backupRefHelp = "\n\nBACKUP is a file, a name from `sheepctl backup list`, s3://BUCKET/PREFIX/NAME, or s3://BUCKET/PREFIX for the\n" +
	"newest one there. A file needs no cluster, nor does a URL with --s3-endpoint. Other backups come from the\n" +
	"cluster, with its passphrase unless you give --passphrase-file."

// newestBackup stands for the cluster's newest backup. It is no possible argument.
const newestBackup = "\x00"

// progressEvery is the time between two lines about work that takes long.
const progressEvery = 5 * time.Second

// Source finds the backup that a user names, and its passphrase.
type Source struct {
	Passphrase PassphraseFlags
	s3         s3Flags
}

// AddFlags adds --passphrase-file and the --s3 flags.
func (s *Source) AddFlags(cmd *cobra.Command) {
	s.Passphrase.AddFlags(cmd)
	s.s3.flags(cmd)
}

// Fetched is a backup in a local file, whose checksum is right.
type Fetched struct {
	Path       string
	Origin     string // for people
	header     backup.Header
	Passphrase backup.Passphrase
	temporary  bool
	// S3 is the prefix from which it was fetched without a cluster, or nil.
	S3 *backup.S3
	// clusterKnows says that the cluster has the passphrase.
	clusterKnows bool
}

// Remove deletes the file if it was downloaded.
func (f *Fetched) Remove() {
	if f.temporary {
		if err := os.Remove(f.Path); err != nil {
			fmt.Fprintln(os.Stderr, "Warning:", err)
		}
	}
}

// open checks the whole backup.
func (f *Fetched) open() (*backup.Backup, error) {
	b, err := f.Passphrase.Open(f.Path)
	return b, f.Named(err)
}

// setOrigin makes a restore of the opened backup read its volumes from where the backup came.
func (f *Fetched) setOrigin(ctx context.Context, b *backup.Backup, notes io.Writer) error {
	if f.S3 == nil {
		return nil
	}
	change, err := b.SetOrigin(ctx, *f.S3)
	if change != nil {
		fmt.Fprintf(notes, "Note: a restore gives the backup schedule the target %s, with the given key.\n", f.S3.URL)
	}
	return err
}

// Named replaces the temporary file in an error by what the user knows.
func (f *Fetched) Named(err error) error {
	if err == nil || !f.temporary {
		return err
	}
	return errors.New(strings.ReplaceAll(err.Error(), f.Path, f.Origin))
}

// Fetch returns the backup with its passphrase. c may be nil.
func (s *Source) Fetch(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, ref string) (*Fetched, error) {
	f, err := s.fetchFile(ctx, c, streams, ref)
	if err != nil {
		return nil, err
	}
	if err := s.readPassphrase(ctx, c, streams, f); err != nil {
		f.Remove()
		return nil, err
	}
	return f, nil
}

func (s *Source) readPassphrase(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, f *Fetched) (err error) {
	if f.clusterKnows && s.Passphrase.File == "" {
		f.Passphrase, err = fetchPassphrase(ctx, c)
	} else {
		f.Passphrase, err = s.Passphrase.readFor(f.header, streams)
	}
	return err
}

// fetchFile is Fetch without the passphrase.
func (s *Source) fetchFile(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, ref string) (_ *Fetched, err error) {
	f := &Fetched{Path: ref, Origin: ref}
	_, statErr := os.Stat(ref)
	switch {
	case s.s3.given() && !backup.IsS3(ref):
		err = errors.New("the --s3 flags need a backup of the form s3://BUCKET/PREFIX")
	case backup.IsS3(ref) && (s.s3.given() || !c.Configured()):
		err = f.download(streams, func(w io.Writer) error {
			access, err := s.s3.access(ref)
			if err == nil {
				f.Origin, err = access.Fetch(ctx, w)
			}
			access.URL = strings.TrimSuffix(f.Origin, "/"+path.Base(f.Origin))
			f.S3 = &access
			return err
		})
	case ref == newestBackup || backup.IsS3(ref) || statErr != nil && backup.IsName(ref):
		err = f.download(streams, func(w io.Writer) error { return f.fromCluster(ctx, c, ref, w) })
	}
	if err == nil {
		f.header, err = backup.ReadHeader(f.Path)
	}
	if err != nil {
		f.Remove()
		return nil, f.Named(err)
	}
	return f, nil
}

func (f *Fetched) download(streams genericiooptions.IOStreams, write func(io.Writer) error) error {
	file, err := os.CreateTemp("", "shepherd-*.backup")
	if err != nil {
		return err
	}
	f.Path, f.temporary = file.Name(), true
	err = write(&downloadProgress{w: file, out: streams.ErrOut, said: time.Now()})
	return errors.Join(err, file.Close())
}

type downloadProgress struct {
	w, out io.Writer
	bytes  uint64
	said   time.Time
}

func (p *downloadProgress) Write(data []byte) (int, error) {
	if p.bytes += uint64(len(data)); time.Since(p.said) >= progressEvery {
		p.said = time.Now()
		fmt.Fprintln(p.out, "downloaded", humanize.IBytes(p.bytes))
	}
	return p.w.Write(data)
}

func (f *Fetched) fromCluster(ctx context.Context, c *apiclient.Client, ref string, w io.Writer) error {
	const without = "without a cluster, name a file, such as one in /var/lib/shepherd/" + backup.LocalDir + " on a server, or give an s3:// URL with --s3-endpoint"
	if !c.Configured() {
		return errors.New("there is no kubeconfig; " + without)
	}
	report, err := fetchReport(ctx, c, true)
	if err != nil {
		return fmt.Errorf("%w; %s", err, without)
	}
	e, err := chooseBackup(report, ref)
	if err != nil {
		return err
	}
	return f.fromEntry(ctx, c, e, w)
}

func (f *Fetched) fromEntry(ctx context.Context, c *apiclient.Client, e backup.Entry, w io.Writer) error {
	f.Origin, f.clusterKnows = e.Location+"/"+e.Name, e.Kind != backup.KindFlags
	cluster, err := c.Cluster()
	if err != nil {
		return err
	}
	config := cluster.Config
	if e.Server == "" {
		config, err = c.Flags.ToRESTConfig()
	} else if status, askErr := cluster.Ask(ctx); askErr != nil {
		err = askErr
	} else if i := slices.IndexFunc(status.Servers, func(s survey.Server) bool { return s.Name == e.Server }); i >= 0 {
		config = cluster.ConfigFor(status.Servers[i].URL)
	}
	if err != nil {
		return err
	}
	return apiclient.StreamFrom(ctx, config, backup.PathFile+"?"+url.Values{"name": {e.Name}, "kind": {e.Kind}}.Encode(), func(r io.Reader) error {
		_, err := io.Copy(w, r)
		return err
	})
}

// chooseBackup finds ref among the cluster's backups. It prefers the copy that would outlive the
// servers. For newestBackup it must be that one: a good local backup says nothing about it.
func chooseBackup(r *backup.Report, ref string) (backup.Entry, error) {
	var found []backup.Entry
	for _, e := range r.Backups {
		remote := e.Kind == backup.KindS3 || e.Kind == backup.KindDirectory
		// Neither a wrong clock nor a restored copy of the cluster decides which is the newest.
		current := !e.Created.After(r.Now) && (r.Schedule.Revision == 0 || e.Epoch() == r.Schedule.Revision>>fsm.EpochBits)
		if ref == e.Name || ref == e.Location+"/"+e.Name ||
			current && (strings.TrimRight(ref, "/") == e.Location || ref == newestBackup && (remote || r.Schedule.Target == "")) {
			found = append(found, e)
		}
	}
	if len(found) > 0 {
		return found[max(0, slices.IndexFunc(found, func(e backup.Entry) bool { return e.Kind != backup.KindLocal }))], nil
	}
	text := "the cluster has no backup " + ref + ": see `sheepctl backup list`"
	switch {
	case ref == newestBackup && r.Schedule.Target != "":
		text = "no backup was found in " + r.Schedule.Target + ": see `sheepctl backup list`"
	case ref == newestBackup:
		text = "the cluster has no scheduled backup: see `sheepctl backup schedule`, or name a file"
	case backup.IsS3(ref):
		text += ", or give --s3-endpoint to read it without the cluster"
	}
	for _, p := range backupProblems(r) {
		text += "\n" + p.Message
	}
	return backup.Entry{}, errors.New(text)
}

func fetchReport(ctx context.Context, c *apiclient.Client, backups bool) (*backup.Report, error) {
	return fetchReportWith(ctx, c, url.Values{"summary": {strconv.FormatBool(!backups)}})
}

func fetchReportWith(ctx context.Context, c *apiclient.Client, query url.Values) (*backup.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	report := new(backup.Report)
	err := c.Stream(ctx, backup.PathReport+"?"+query.Encode(), func(r io.Reader) error { return json.NewDecoder(r).Decode(report) })
	return report, err
}

func fetchPassphrase(ctx context.Context, c *apiclient.Client) (backup.Passphrase, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var text bytes.Buffer
	err := c.Stream(ctx, backup.PathPassphrase, func(r io.Reader) error {
		_, err := text.ReadFrom(r)
		return err
	})
	return backup.ParsePassphrase(text.Bytes()), err
}

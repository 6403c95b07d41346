package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/imagesend"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newImageExportCommand(c *apiclient.Client, dataDir *string, streams genericiooptions.IOStreams) *cobra.Command {
	var targets imageTargets
	cmd := &cobra.Command{
		Use:   "export NAME FILE",
		Short: "Write an imported image to an archive that docker, skopeo, buildah and sheepctl read",
		Long: "Write an imported image to an archive in the format of docker save. FILE must not exist, and - is\n" +
			"standard output. The flags choose the place, as for `sheepctl image list`. The archive has the\n" +
			"architecture of one node, which --nodes can choose. An export needs the permission to import there.",
		Example: "  sheepctl image export -n shop web:1 web.tar\n  sheepctl image export --all-nodes web:1 - | docker load",
		Args:    usage.Exactly(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, file := strings.TrimPrefix(args[0], imagePrefix), args[1]
			if err := checkExportFile(file, streams.Out); err != nil {
				return err
			}
			scope, err := targets.scope(cmd, c, !hasImageStore(*dataDir), streams)
			if err != nil {
				return err
			}
			ctx, stop := untilInterrupted(cmd.Context())
			defer stop()
			cmd.SetContext(ctx)
			var export imagesend.Export
			if scope == nil {
				export, err = exportHere(*dataDir, name)
			} else {
				name = scope.fullName(name)
				export, err = scope.export(cmd, name)
			}
			if err != nil {
				return err
			}
			defer export.Blobs.Close()
			defer context.AfterFunc(ctx, func() { export.Blobs.Close() })()
			return writeExport(export, taggedName(name), file, streams)
		},
	}
	targets.addFlags(cmd, "Read the import from")
	return cmd
}

func checkExportFile(file string, out io.Writer) error {
	if file == "-" && printers.IsTerminal(out) {
		return errors.New("an archive is not for a terminal: name a file, or redirect the output")
	}
	if _, err := os.Lstat(file); file != "-" && !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fmt.Errorf("%s exists: remove it, or name another file", file))
	}
	return nil
}

// fullName completes the short name of a namespace's image.
func (s *imageScope) fullName(name string) string {
	if _, reserved := wire.ImageOwner(name); reserved || s.namespace == "" {
		return name
	}
	return imported.NameIn(s.namespace, name)
}

// export tries the selected nodes in turn.
func (s *imageScope) export(cmd *cobra.Command, name string) (export imagesend.Export, err error) {
	ctx := cmd.Context()
	if s.namespace != "" && !s.targets.some(cmd) {
		return s.api.ExportIn(ctx, s.namespace, name, "")
	}
	nodes, err := s.targets.nodes(ctx, s.api.Config)
	if err != nil {
		return export, err
	}
	var failures []error
	for _, node := range nodes {
		if s.namespace != "" {
			export, err = s.api.ExportIn(ctx, s.namespace, name, node)
		} else {
			export, err = s.api.ExportOn(ctx, node, name, len(nodes) > 1)
		}
		if err == nil {
			return export, nil
		}
		if !slices.ContainsFunc(failures, func(earlier error) bool { return earlier.Error() == err.Error() }) {
			failures = append(failures, err)
		}
	}
	return export, errors.Join(failures...)
}

// taggedName gives a name by digest a tag, because the archive's format has only tags.
func taggedName(image string) string {
	name := imported.ParseName(image)
	if name.Tag == "" {
		name.Tag = fmt.Sprintf("%.19s", strings.Replace(name.Digest, ":", "-", 1))
	}
	return name.String()
}

func writeExport(export imagesend.Export, name, file string, streams genericiooptions.IOStreams) (err error) {
	if file == "-" {
		return export.Write(streams.Out, streams.ErrOut, name)
	}
	f, err := atomicfile.Create(file, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Discard()) }()
	if err := export.Write(f, streams.ErrOut, name); err != nil {
		return fmt.Errorf("export %s: %w", name, err)
	}
	if err := f.Commit(); err != nil {
		return err
	}
	_, err = fmt.Fprintf(streams.Out, "exported %s to %s\n", name, file)
	return err
}

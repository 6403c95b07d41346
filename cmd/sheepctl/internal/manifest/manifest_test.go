package manifest

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestManifestsAreCheckedFirst(t *testing.T) {
	const good = "kind: ConfigMap\ndata:\n  a: |\n    ```\n    \tb\u00a0c\n"
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"good.yaml": good, "other.yaml": "a: [", "doubt.yaml": "name: a\u00a0\n", "dir/notes.md": "```",
		"dir/deep/tab.yml": good + "---\nmetadata:\n\tname: a\n", "fence": "\ufeff```yaml\r\n" + good + "```",
		"overlay/kustomization.yaml": "resources: [../base, ., https://example.com/x]", "base/kustomization.yml": "resources: [cr.yaml]",
		"base/cr.yaml": "a: 1\r---\rb: 2\r", "clean/kustomization.yaml": "resources: [../good.yaml]", "clean/unlisted.yaml": "\ta: 1",
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	defer func(stdin *os.File) { os.Stdin = stdin }(os.Stdin)
	for _, c := range []struct{ args, stdin, want string }{
		{"-f good.yaml,other.yaml,missing,dir", os.DevNull, "ran with "},
		{"-f -", "good.yaml", "ran with " + good},
		{"-f -", "fence", "Error: standard input: line 1: remove the Markdown code fence"},
		{"-f good.yaml -f dir -R", os.DevNull, "Error: dir/deep/tab.yml: line 8: it is indented with a tab"},
		{"-f dir/*/*.yml", os.DevNull, "Error: dir/deep/tab.yml: line 8"},
		{"-k overlay", os.DevNull, "Error: base/cr.yaml: its lines end with CR alone"},
		{"-k clean", os.DevNull, "ran with "},
		{"-f doubt.yaml", os.DevNull, "Warning: doubt.yaml: line 1: it has a no-break space"},
	} {
		stdin, err := os.Open(c.stdin)
		if err != nil {
			t.Fatal(err)
		}
		defer stdin.Close()
		os.Stdin = stdin
		var out strings.Builder
		cmd := &cobra.Command{SilenceUsage: true, RunE: func(*cobra.Command, []string) error {
			text, err := io.ReadAll(os.Stdin)
			fmt.Fprintf(&out, "ran with %s", text)
			return err
		}}
		cmd.Flags().StringSliceP("filename", "f", nil, "")
		cmd.Flags().BoolP("recursive", "R", false, "")
		cmd.Flags().StringP("kustomize", "k", "", "")
		cmd.SetArgs(strings.Fields(c.args))
		cmd.SetErr(&out)
		CheckBefore(cmd, &out)
		if err := cmd.Execute(); !strings.HasPrefix(out.String(), c.want) || (err == nil) != strings.Contains(out.String(), "ran with") {
			t.Errorf("%s: %v, output %q, want %q", c.args, err, &out, c.want)
		}
	}
}

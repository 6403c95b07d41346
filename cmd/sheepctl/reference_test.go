package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	kubectl "k8s.io/kubectl/pkg/cmd"
)

const (
	referencePath       = "../docs/sheepctl.md"
	regenerateReference = "UPDATE_GOLDEN=1 go test ./cmd/sheepctl -run ReferencePage"
)

const referenceIntroduction = "<!-- Generated. To update: " + regenerateReference + " -->\n# sheepctl\n\n" +
	"`sheepctl` is kubectl, plus the commands on this page. `sheepctl COMMAND --help` prints the same text.\n" +
	"[Servers](servers.md#reaching-the-api) says which kubeconfig it uses, and `sheepctl options` lists the flags of all commands, " +
	"such as `--kubeconfig` and `--namespace`.\n"

// The manual's page of sheepctl is generated from the help of Shepherd's own commands.
func TestSheepctlReferencePage(t *testing.T) {
	t.Setenv("SHEPHERD_DATA_DIR", "") // the default of some flags
	want := referencePage(newCommand(nil))
	if os.Getenv("UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is out of date; run: %s", referencePath, regenerateReference)
	}
}

// referencePage returns an index, the names of kubectl's commands, and a section for each command of our own.
func referencePage(root *cobra.Command) string {
	theirs := kubectl.NewKubectlCommand(kubectl.KubectlOptions{IOStreams: genericiooptions.NewTestIOStreamsDiscard()})
	var own []*cobra.Command
	var inherited []string
	for _, cmd := range availableCommands(root) {
		if subcommand(theirs, cmd.Name()) == nil {
			own = append(own, cmd)
		} else {
			inherited = append(inherited, "`"+cmd.Name()+"`")
		}
	}
	var page strings.Builder
	page.WriteString(referenceIntroduction)
	writeIndex(&page, own)
	fmt.Fprintf(&page, "\nThese commands are kubectl's: %s.\nsheepctl does not run kubectl's plugins.\n", strings.Join(inherited, ", "))
	for _, cmd := range own {
		writeCommand(&page, cmd, "##")
	}
	return page.String()
}

func availableCommands(parent *cobra.Command) []*cobra.Command {
	return slices.DeleteFunc(slices.Clone(parent.Commands()), func(cmd *cobra.Command) bool { return !cmd.IsAvailableCommand() })
}

// writeIndex writes a table that links to the sections of these commands.
func writeIndex(page *strings.Builder, commands []*cobra.Command) {
	page.WriteString("\n| command | purpose |\n|---|---|\n")
	for _, cmd := range commands {
		anchor := strings.ReplaceAll(cmd.CommandPath(), " ", "-")
		fmt.Fprintf(page, "| [%s](#%s) | %s |\n", cmd.Name(), anchor, escapeMarkdown(cmd.Short))
	}
}

// writeCommand writes the section of a command, and then those of its subcommands.
func writeCommand(page *strings.Builder, cmd *cobra.Command, heading string) {
	fmt.Fprintf(page, "\n%s %s\n", heading, cmd.CommandPath())
	subcommands := availableCommands(cmd)
	if len(subcommands) == 0 {
		fmt.Fprintf(page, "\n`%s %s`\n", cmd.Parent().CommandPath(), cmd.Use)
	}
	writeDescription(page, cmd)
	if len(cmd.Aliases) > 0 {
		fmt.Fprintf(page, "\nAliases: `%s`.\n", strings.Join(cmd.Aliases, "`, `"))
	}
	if cmd.Example != "" {
		example := strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n")
		fmt.Fprintf(page, "\n```sh%s\n```\n", example)
	}
	writeFlags(page, cmd)
	if len(subcommands) > 0 {
		writeIndex(page, subcommands)
	}
	for _, sub := range subcommands {
		writeCommand(page, sub, heading+"#")
	}
}

// writeDescription writes the help's paragraphs. One with indented lines keeps its layout, in a code block.
func writeDescription(page *strings.Builder, cmd *cobra.Command) {
	text := cmd.Long
	if text == "" {
		text = cmd.Short + "."
	}
	for paragraph := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		if strings.Contains("\n"+paragraph, "\n ") {
			fmt.Fprintf(page, "\n```text\n%s\n```\n", paragraph)
		} else {
			fmt.Fprintf(page, "\n%s\n", escapeMarkdown(paragraph))
		}
	}
}

func writeFlags(page *strings.Builder, cmd *cobra.Command) {
	if !cmd.HasAvailableLocalFlags() {
		return
	}
	page.WriteString("\n| flag | default | description |\n|---|---|---|\n")
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		name := "`--" + f.Name + "`"
		if f.Shorthand != "" {
			name = "`-" + f.Shorthand + "`, " + name
		}
		_, usage := pflag.UnquoteUsage(f)
		fmt.Fprintf(page, "| %s | %s | %s |\n", name, shownDefault(cmd, f), escapeMarkdown(usage))
	})
}

// shownDefault returns a flag's default for the page. It is empty for a zero value.
func shownDefault(cmd *cobra.Command, f *pflag.Flag) string {
	switch {
	case cmd.CommandPath() == "sheepctl backup restore" && f.Name == "name":
		return "the host name" // its value differs between machines
	case slices.Contains([]string{"", "[]", "false", "0", "0s"}, f.DefValue):
		return ""
	case f.Value.Type() == "duration":
		return "`" + strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(f.DefValue) + "`"
	}
	return "`" + f.DefValue + "`"
}

// escapeMarkdown escapes what Markdown would take for markup, except between backquotes.
func escapeMarkdown(text string) string {
	escape := strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "~", `\~`, "$", `\$`)
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = escape.Replace(parts[i])
	}
	return strings.Join(parts, "`")
}

package clusterfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// SplitArgs sorts a command's arguments into a cluster file and machines. file is the value of --file.
func SplitArgs(args []string, file string) (_ string, machines []string, err error) {
	if len(args) == 1 && file == "" && isFile(args[0]) {
		return args[0], nil, nil
	}
	if i := slices.IndexFunc(args, looksLikePath); i >= 0 {
		return "", nil, fmt.Errorf("unexpected argument %q: name one cluster file, with -f", args[i])
	}
	return file, args, nil
}

// isFile prefers a file to a machine of the same name, as releases without machine lists did.
func isFile(arg string) bool {
	info, err := os.Stat(arg)
	return err == nil && !info.IsDir() || looksLikePath(arg)
}

func looksLikePath(arg string) bool {
	return strings.ContainsAny(strings.ReplaceAll(arg, "ssh://", ""), `/\`) ||
		slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(arg)))
}

// addMachines lists each machine for both roles. ChooseServers or KeepJoinedRoles narrows that
// once the machines are inspected.
func (s *Spec) addMachines(set layout.Settings) (hosts []*machine.Host, err error) {
	if hosts, err = s.addRole(nil, layout.Server, "machine", s.Machines, set); err != nil || len(hosts) == 0 {
		return nil, err
	}
	if len(s.Servers) > 0 {
		return nil, errors.New("both machines and servers are listed: give either machines, of which the first three become servers, or --servers and --workers")
	}
	for _, h := range hosts {
		h.AnyRole = true
	}
	return s.addRole(hosts, layout.Agent, "machine", s.Machines, set)
}

// DefaultServers is how many servers a list of machines gives a cluster.
const DefaultServers = 3

// Package executor does the operations of package remote on a machine. Of the machine's programs, it calls only
// systemd's, the package manager, and those that an operation names.
package executor

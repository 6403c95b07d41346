package kubeconfig

import "os"

// keepOwner has nothing to do: a new file inherits the ACL of its directory.
func keepOwner(*os.File, string) error { return nil }

package kubeconfig

import "fmt"

// SaveCredentials gives a user of a kubeconfig file another certificate and key, atomically.
func SaveCredentials(path, name string, cert, key []byte) error {
	config, err := load(path)
	if err != nil {
		return err
	}
	user := config.AuthInfos[name]
	if user == nil {
		return fmt.Errorf("kubeconfig %s no longer has the user %q", path, name)
	}
	user.ClientCertificate, user.ClientCertificateData = "", cert
	user.ClientKey, user.ClientKeyData = "", key
	return write(config, path)
}

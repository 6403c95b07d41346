//go:build soak

package lifecycle

// This file checks that Shepherd gets along with the parts of each machine of the matrix.

// checkAppArmor expects the default profile for a pod that names none.
func (m *matrix) checkAppArmor() {
	m.guest.ok(`cat /proc/"$(`+dbProcess+`)"/attr/current`, "shepherd-default (enforce)")
}

// checkDocker publishes the port of a Docker container beside the pods. The container calls the laptop.
func (m *matrix) checkDocker() {
	m.laptop.ok("tar -cC /builds web | ssh c sudo docker import - web")
	m.guest.ok("docker run --detach --name beside --publish 8081:8080 web /web")
	m.until(m.laptop, "curl -fsS -m 10 http://"+m.guest.IP+":8081/call/"+m.laptop.IP+":8080")
	m.checkTraffic()
	m.guest.ok("docker rm --force beside")
}

// checkAvahi expects that avahi has only ever published the machine's own address.
func (m *matrix) checkAvahi() {
	const published = "journalctl -u avahi-daemon | grep 'Registering new address record' | grep -w "
	m.guest.ok(published + m.guest.IP)
	m.guest.fails(published + clusterVIP)
}

// checkSELinux expects the labels that the policy gives to the installed files, and no denial for a program of Shepherd.
// A file that was moved from the upload's directory would keep its label, and Red Hat's systemd would not start it.
func (m *matrix) checkSELinux() {
	g := m.guest
	if wrong := g.ok("restorecon -nvR /usr/local/bin /etc/shepherd /etc/systemd/system/shepherd-*"); wrong != "" {
		m.t.Errorf("files have wrong labels:\n%s", wrong)
	}
	g.ok("journalctl _TRANSPORT=audit _TRANSPORT=kernel >audit; grep -q 'avc: ' audit") // the policy's load is there
	g.fails(`grep -E 'avc: +denied.*(shepherd|sheepctl|comm="web")' audit`)
}

package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// TestRESTServerWithPrivateRepositories backs up to restic's own server, which confines each user to one folder with
// one more level below it. It replaces the keys, prunes, and restores on host 2.
func TestRESTServerWithPrivateRepositories(t *testing.T) {
	const account = "rest:http://" + lab.ClientAddr + ":8401/anna"
	for name, address := range map[string]string{"the user's folder": account, "a folder in it": account + "/shop"} {
		t.Run(name, func(t *testing.T) {
			d := newDiaryLab(newTestLab(t, 2), "1")
			d.startRESTServer(lab.ClientAddr + ":8401")
			d.run("echo anna:secret >key; " + d.on(1) + "secret create key key")

			create := d.on(1) + "backup create --all --append-only --key-secret key --password-file password far "
			d.expect(1, create+account+"/too/deep", "at most two folders")
			d.run(create+address, "It is append-only")
			d.waitSaved(1)
			d.run(d.on(1)+"backup status", "deleting a probe object was refused")

			d.run(d.on(1)+"swarm rotate-keys --yes", "own keys are replaced")
			d.waitSaved(1)
			d.writeFile("new-password", []byte(d.shoal(1, "backup", "password", "far")))
			d.check(d.Kill(t.Context(), 1))

			const folder = "$(cd place/anna && ls -d *keys-*[0-9])"
			d.run("shoal backup prune --yes --keep 1d --password-file new-password $PWD/place/anna/" + folder)
			d.run(d.on(2)+"swarm restore --yes --key-file key --password-file new-password --advertise-addr "+
				d.Host(2).Addr+" --place "+account+"/"+folder, "The swarm is back, with 1 of 1 service up")
			d.waitForDump(2)
		})
	}
}

// startRESTServer serves the laptop's folder "place" to the user anna, whose password is "secret".
func (d diaryLab) startRESTServer(addr string) {
	program := filepath.Join(d.Root, "bin/restic-rest-server/usr/bin/restic-rest-server")
	if _, err := os.Stat(program); err != nil {
		need.Missing(d.t, "run make bin/restic-rest-server: %v", err)
	}

	d.writeFile("htpasswd", []byte("anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n"))
	server := d.command(d.t.Context(), fmt.Sprintf(
		"mkdir -p place && exec %s --private-repos --append-only --htpasswd-file htpasswd --listen %s --path place",
		program, addr))
	d.check(server.Start())
	d.t.Cleanup(func() { _ = server.Wait() }) // the end of the test has killed it

	d.waitFor(time.Minute, "the REST server answers", func(ctx context.Context) error {
		return d.command(ctx, "curl -s "+addr).Run()
	})
}

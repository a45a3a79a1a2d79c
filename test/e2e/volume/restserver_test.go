package volume_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// TestRESTServerWithPrivateRepositories backs up to restic's own server, which confines each user to one folder with
// one more level below it. It replaces the keys, prunes, and restores on host 2.
func TestRESTServerWithPrivateRepositories(t *testing.T) {
	const account = "rest:http://" + lab.ClientAddr + ":8401/anna"
	for name, address := range map[string]string{"the user's folder": account, "a folder in it": account + "/shop"} {
		t.Run(name, func(t *testing.T) {
			d := newDiaryLab(e2e.NewLab(t, 2), "1")
			d.startRESTServer(lab.ClientAddr + ":8401")
			d.Run("echo anna:secret >key; " + d.on(1) + "secret create key key")

			create := d.on(1) + "backup create --all --append-only --key-secret key --password-file password far "
			d.Expect(1, create+account+"/too/deep", "at most two folders")
			d.Run(create+address, "It is append-only")
			d.WaitSaved(1)
			d.Run(d.on(1)+"backup status", "deleting a probe object was refused")

			d.Run(d.on(1)+"swarm rotate-keys --yes", "own keys are replaced")
			d.WaitSaved(1)
			d.WriteFile("new-password", []byte(d.CLI(1, "backup", "password", "far")))
			d.Check(d.Kill(t.Context(), 1))

			const folder = "$(cd place/anna && ls -d *keys-*[0-9])"
			d.Run("shoal backup prune --yes --keep 1d --password-file new-password $PWD/place/anna/" + folder)
			d.Run(d.on(2)+"swarm restore --yes --key-file key --password-file new-password --advertise-addr "+
				d.Host(2).Addr+" --place "+account+"/"+folder, "The swarm is back, with 1 of 1 service up")
			waitForDump(d.Laptop, 2)
		})
	}
}

// startRESTServer serves the laptop's folder "place" to the user anna, whose password is "secret".
func (d diaryLab) startRESTServer(addr string) {
	program := filepath.Join(d.Root, "bin/restic-rest-server/usr/bin/restic-rest-server")
	if _, err := os.Stat(program); err != nil {
		need.Missing(d.T, "run make bin/restic-rest-server: %v", err)
	}

	d.WriteFile("htpasswd", []byte("anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n"))
	server := d.ShellCommand(d.T.Context(), fmt.Sprintf(
		"mkdir -p place && exec %s --private-repos --append-only --htpasswd-file htpasswd --listen %s --path place",
		program, addr))
	d.Check(server.Start())
	d.T.Cleanup(func() { _ = server.Wait() }) // the end of the test has killed it

	d.WaitFor(time.Minute, "the REST server answers", func(ctx context.Context) error {
		return d.ShellCommand(ctx, "curl -s "+addr).Run()
	})
}

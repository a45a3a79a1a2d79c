package upgrade_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// publish makes a site on the laptop with the programs in newer-bin as the release $V. It also signs that release's
// list with a stranger's key.
const publish = `set -e
for key in signer stranger; do ssh-keygen -q -t ed25519 -N '' -f $key; done
printf 'site http://127.0.0.1:8000\nkey %s\n' "$(cat signer.pub)" >publisher.conf
for p in $(ls -I internal -I shoal-cloud -I shoald "$ROOT/cmd") nfpm; do cp "$ROOT/bin/$p" newer-bin; done
(cd "$ROOT"; bin/pack -bin ~/newer-bin -fast -formats tar.zst,deb -version $V -key ~/signer \
	-out ~/site/releases/$V linux/$ARCH)
ssh-keygen -q -Y sign -n shoal-release -f stranger <site/releases/$V/SHA256SUMS >stranger.sig
rm site/releases/$V/*.deb
echo $V >site/latest`

// TestUpgradeFromSite downloads a release for a manager that has Shoal from the archive, and a worker that has it as a
// package.
func TestUpgradeFromSite(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootBare(2)
	current := lt.Version()
	lt.Run(fmt.Sprintf(`cd "$ROOT" && bin/pack -fast -formats deb -out ~/deb linux/%s`, runtime.GOARCH))
	lt.OnMachine(2, "rm -f /var/lib/man-db/auto-update; dpkg -i "+e2e.LaptopDir(lt.Lab)+"/deb/*.deb")
	lt.Run("shoal up root@198.18.0.1 root@198.18.0.2,role=worker", "are not signed")
	lt.Expect(1, "SHOAL_PUBLISHER=/dev/null shoal upgrade --to latest", "this client knows none", e2e.NothingChanged)

	// A version of the same length can be written into the daemon. It must be no pre-release.
	newer := "9" + current[1:]
	if before, after, found := strings.Cut(current[1:], "-"); found {
		newer = "9" + before + "+" + strings.ReplaceAll(after, "+", ".")
	}

	env := fmt.Sprintf("export SHOAL_PUBLISHER=~/publisher.conf V=%s ARCH=%s; ", newer, runtime.GOARCH)
	lt.WriteFile("newer-bin/shoald", lt.DaemonWithVersion(newer))
	lt.Run(env + publish)

	server := lt.ShellCommand(t.Context(), "exec busybox httpd -f -p 127.0.0.1:8000 -h site")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	lt.Run("until curl -fso /dev/null 127.0.0.1:8000/latest; do sleep 0.02; done")
	lt.WaitHealthy()

	// Each script damages the file $f, which is then put back.
	for _, tt := range []struct{ file, damage, want string }{
		{"releases/$V/*.tar.zst", "echo >>$f", "does not match the signed"},
		{"releases/$V/*.tar.zst", "truncate -s 1M $f", "does not match the signed"},
		{"releases/$V/SHA256SUMS.sig", "cp stranger.sig $f", "does not trust"},
		{"latest", "echo 99.0.0 >$f; ln -s $V site/releases/99.0.0", "for another version"},
	} {
		lt.Expect(1, env+fmt.Sprintf("f=$(echo site/%s); cp $f sound; %s; shoal upgrade --to latest; code=$?; "+
			"mv sound $f; exit $code", tt.file, tt.damage), tt.want, e2e.NothingChanged)
	}

	lt.Run(env+"shoal upgrade --to latest", "Downloading", "Upgraded 2 nodes", "This client is still "+current)
	lt.OnMachine(2, "dpkg --verify shoal; dpkg-query -W shoal; shoald --version; test ! -e /usr/local/bin/shoald",
		"shoal\t"+newer, "version "+newer)

	lt.Expect(1, env+`mkdir site/releases/9.0.0; cd site/releases/9.0.0; echo 9.0.0 >../../latest
		sed "s/$V/9.0.0/" ../$V/SHA256SUMS >SHA256SUMS
		ssh-keygen -q -Y sign -n shoal-release -f ~/signer <SHA256SUMS >SHA256SUMS.sig
		shoal upgrade --to latest --downgrade`, "latest version is 9.0.0, but node", e2e.NothingChanged)
}

package lab_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/gitserver"
)

const (
	attemptsTable  = "[aria-label=Attempts]"
	revisionsTable = "[aria-label^=Revisions]"
	firstEntry     = "Lovely herring"
)

// gitStory is a person who runs the guestbook from a private repository, with nothing but a browser.
type gitStory struct {
	*browser.Page
	pl       previewLab
	chromium *browser.Browser
}

// TestGitToSiteInTheBrowser has an operator take the guestbook from its Git address to an HTTPS site, change a
// variable, read why a commit failed, and roll back. Then a viewer looks at the stack, and an admin restores its data.
func TestGitToSiteInTheBrowser(t *testing.T) {
	fl := newFollowLabOf(t, 1, 1)
	fl.needSoftware()
	s := &gitStory{pl: previewLab{fl, fl.enableEdge(1), filepath.Join(fl.server.Dir, "cafe")}}
	fl.check(os.CopyFS(s.pl.dir, os.DirFS("../examples/guestbook")))
	s.push("Open the cafe", "compose.yaml", "${SITE:-www.example.test}", "${SITE}")

	// Chromium does not know the lab's authority, but waitPage verifies the site's certificate.
	rules := "MAP " + fl.Host(1).Addr + " " + fl.forwardFromLoopback(fl.listenerAddress(1)) +
		", MAP *.example.test " + fl.forwardFromLoopback(fl.Host(1).Addr+":443") + ", MAP * ~NOTFOUND"
	s.chromium = browser.Start(t, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)

	s.signIn("kim", "operator:cafe")
	s.connectRepository()
	s.setMissingVariable()
	s.signGuestbook()
	s.changeVariable()
	s.readFailure()
	s.rollBack()

	s.signIn("vera", "viewer:cafe")
	s.Press("cafe")
	s.SeeIn("[aria-label=Variables]", "SITE", "by kim")
	s.Until(`!document.querySelector("[aria-label=Variables] button, [aria-label=Attempts] button")`)
	s.look("viewer")

	s.signIn("anna", "admin")
	s.restoreBackup()
}

// push commits the replacement of a text in a file, and returns the commit's short ID.
func (s *gitStory) push(subject, file, from, to string) string {
	text, err := os.ReadFile(filepath.Join(s.pl.dir, file))
	if err != nil || !strings.Contains(string(text), from) {
		s.pl.t.Fatalf("got %s without %q (%v)", file, from, err)
	}
	return s.pl.commit("cafe", subject, map[string]string{file: strings.Replace(string(text), from, to, 1)})
}

// look checks the page's layout on a phone and on a desktop. The step names the screenshots.
func (s *gitStory) look(step string) {
	s.pl.t.Run(step, func(t *testing.T) {
		p := s.For(t)
		for _, width := range []int{390, 1280} {
			p.Use(browser.Options{Width: width})
			p.Inspect()
		}
	})
}

func (s *gitStory) signIn(name, role string) {
	_, key, _ := strings.Cut(s.pl.shoal(1, "console", "user", "create", "--safe-policy=false", "--role", role,
		name), "#")
	s.Page = s.chromium.Open(s.pl.t, s.pl.listenerURL(1)+"/#"+key, browser.Options{})
	s.Fill("Password", storyPassword)
	s.Fill("Repeat the password", storyPassword)
	s.Press("Save and sign in")
}

func (s *gitStory) connectRepository() {
	hostKey, _ := gitserver.NewKey()
	before := s.pl.listenIn(lab.ClientNamespace, lab.ClientAddr+":0")
	defer before.Close()
	s.pl.server.ServeSSH(before, hostKey.PublicKey(), hostKey)

	s.Press("New stack", "Git repository")
	s.Fill("Name of the stack", "cafe")
	s.Fill("Repository URL", "ssh://git@"+before.Addr().String()+"/cafe")
	s.Fill("Variables", "export OWNER='Kim Lee'")
	s.look("new stack")

	s.Press("Create and deploy")
	s.See("Add this deploy key", ssh.FingerprintSHA256(hostKey.PublicKey()), "OWNER")
	s.look("deploy key")

	// The operator copies the key into the Git host's settings.
	shown := s.Eval(`document.querySelector("form .command code").innerText`)
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(shown))
	s.pl.check(err)
	before.Close()
	after := s.pl.listenIn(lab.ClientNamespace, before.Addr().String())
	s.pl.t.Cleanup(func() { after.Close() })
	s.pl.server.ServeSSH(after, key, hostKey)
	s.Press("Trust this host and deploy")
}

func (s *gitStory) setMissingVariable() {
	s.See("variables that have no value: SITE")
	s.Press("Set variables for this commit")
	s.Fill("SITE", edgeSite)
	s.SeeIn(".changes", "SITE")
	s.look("missing variable")

	s.Press("Set variables")
	s.SeeIn("[aria-label='Build log']", "pip install")
	s.look("running build")

	s.SeeIn(revisionsTable, "Revision 1")
	s.SeeIn(attemptsTable, "Open the cafe deployed")
	s.SeeIn("[aria-label=Addresses]", edgeSite+" cafe_web valid")
	s.SeeIn("[aria-label=Volumes]", "cafe_data")
	s.Press("Protect cafe", "Protect")
	s.SeeIn(".summary", "protected")
	s.look("live")
}

func (s *gitStory) signGuestbook() {
	s.pl.waitPage(edgeSite, "The Harbor Cafe")
	stackPage := s.Eval("location.href")
	s.Load(s.Eval(`document.querySelector("[aria-label=Addresses] a").href`))
	s.Fill("Your words", firstEntry)
	s.Press("Sign the guestbook")
	s.SeeIn("ul", firstEntry)
	s.look("site")
	s.Load(stackPage)
}

func (s *gitStory) changeVariable() {
	s.Press("Show SITE")
	s.SeeIn("dialog", edgeSite)
	s.Press("Close", "Change SITE")
	s.Fill("New value", cafeSite)
	s.SeeIn("dialog .notice", edgeSite)
	s.Until(`document.querySelector("dialog .primary").ariaDisabled === "true"`)
	s.look("change a variable")

	s.Press("Allow this change to the routes", "Change")
	s.SeeIn(revisionsTable, "Revision 2 live")
	s.pl.waitPage(cafeSite, firstEntry)
	s.Press("Changes in revision 2")
	s.SeeIn(".changes", "shoal.http", edgeSite+" → "+cafeSite)
	s.look("changes")
	s.Press("Close")
}

func (s *gitStory) readFailure() {
	const badStep = "RUN python -m menu\n"
	broken := s.push("Print the menu", "Dockerfile", "USER", badStep+"USER")
	s.Press("Sync cafe", "Sync")
	s.See("The last commit failed", "Print the menu failed")
	s.look("failed commit")
	s.pl.waitPage(cafeSite, firstEntry)

	s.push("Drop the menu", "Dockerfile", badStep, "")
	s.push("Open at night", "templates/index.html", "9 to 5", "9 to 11")
	s.Press("Sync cafe", "Sync")
	s.SeeIn(attemptsTable, "Open at night deployed")
	s.pl.waitPage(cafeSite, "9 to 11")

	s.Press("Log of " + broken)
	s.SeeIn("dialog .log", "No module named menu")
	s.look("earlier log")
	s.Press("Close")
}

// rollBack returns to the first revision, which had another SITE. The site must keep its current address.
func (s *gitStory) rollBack() {
	s.Press("Roll back to revision 1")
	s.SeeIn(".changes", "cafe_web", "image")
	s.look("roll back")

	s.Press("Allow this change to the data", "Roll back") // the stack is protected, and a migration stays
	s.SeeIn(revisionsTable, "Revision 4 live")
	s.pl.waitPage(cafeSite, "9 to 5")
	s.pl.waitPage(cafeSite, firstEntry)
	s.look("rolled back")
}

func (s *gitStory) restoreBackup() {
	s.pl.shoal(1, "backup", "create", "offsite", filepath.Join(s.pl.Dir(), "backups"))
	s.pl.shoal(1, "volume", "update", "--backup", "offsite", "cafe_data")
	s.Press("cafe", "Back up cafe_data", "Back up")
	s.SeeMessage("Backing up cafe_data")
	s.pl.waitPrints(1, "volume ls --swarm --format json", `"Answered":1`)

	s.pl.query("cafe", "delete from entries")
	s.Press("Restore cafe_data")
	s.SeeIn("dialog", "keeps the current data")
	s.look("restore")
	s.Press("Restore")
	s.pl.waitPage(cafeSite, firstEntry)
}

package deploy_test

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
	"shoal.dev/shoal/test/e2e"
)

const (
	attemptsTable  = "[aria-label=Attempts]"
	revisionsTable = "[aria-label^=Revisions]"
	firstEntry     = "Lovely herring"
)

// TestGitToSiteInTheBrowser has an operator take the guestbook from its Git address to an HTTPS site, change a
// variable, read why a commit failed, and roll back. Then a viewer looks at the stack, and an admin restores its data.
func TestGitToSiteInTheBrowser(t *testing.T) {
	fl := e2e.NewFollowLabOf(t, 1, 1)
	fl.NeedSoftware()
	s := &e2e.GitStory{Pl: e2e.PreviewLab{FollowLab: fl, Edge: fl.EnableEdge(1),
		WorkDir: filepath.Join(fl.Server.Dir, "cafe")}}
	fl.Check(os.CopyFS(s.Pl.WorkDir, os.DirFS("../../../examples/guestbook")))
	push(s, "Open the cafe", "compose.yaml", "${SITE:-www.example.test}", "${SITE}")

	// Chromium does not know the lab's authority, but WaitPage verifies the site's certificate.
	rules := "MAP " + fl.Host(1).Addr + " " + fl.ForwardFromLoopback(fl.ListenerAddress(1)) +
		", MAP *.example.test " + fl.ForwardFromLoopback(fl.Host(1).Addr+":443") + ", MAP * ~NOTFOUND"
	s.Chromium = browser.Start(t, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)

	s.SignIn("kim", "operator:cafe")
	connectRepository(s)
	setMissingVariable(s)
	signGuestbook(s)
	changeVariable(s)
	readFailure(s)
	rollBack(s)

	s.SignIn("vera", "viewer:cafe")
	s.Press("cafe")
	s.SeeIn("[aria-label=Variables]", "SITE", "by kim")
	s.Until(`!document.querySelector("[aria-label=Variables] button, [aria-label=Attempts] button")`)
	look(s, "viewer")

	s.SignIn("anna", "admin")
	restoreBackup(s)
}

// push commits the replacement of a text in a file, and returns the commit's short ID.
func push(s *e2e.GitStory, subject, file, from, to string) string {
	text, err := os.ReadFile(filepath.Join(s.Pl.WorkDir, file))
	if err != nil || !strings.Contains(string(text), from) {
		s.Pl.T.Fatalf("got %s without %q (%v)", file, from, err)
	}
	return s.Pl.Commit("cafe", subject, map[string]string{file: strings.Replace(string(text), from, to, 1)})
}

// look checks the page's layout on a phone and on a desktop. The step names the screenshots.
func look(s *e2e.GitStory, step string) {
	s.Pl.T.Run(step, func(t *testing.T) {
		p := s.For(t)
		for _, width := range []int{390, 1280} {
			p.Use(browser.Options{Width: width})
			p.Inspect()
		}
	})
}

func connectRepository(s *e2e.GitStory) {
	hostKey, _ := gitserver.NewKey()
	before := s.Pl.ListenIn(lab.ClientNamespace, lab.ClientAddr+":0")
	defer before.Close()
	s.Pl.Server.ServeSSH(before, hostKey.PublicKey(), hostKey)

	s.Press("New stack", "Git repository")
	s.Fill("Name of the stack", "cafe")
	s.Fill("Repository URL", "ssh://git@"+before.Addr().String()+"/cafe")
	s.Fill("Variables", "export OWNER='Kim Lee'")
	look(s, "new stack")

	s.Press("Create and deploy")
	s.See("Add this deploy key", ssh.FingerprintSHA256(hostKey.PublicKey()), "OWNER")
	look(s, "deploy key")

	// The operator copies the key into the Git host's settings.
	shown := s.Eval(`document.querySelector("form .command code").innerText`)
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(shown))
	s.Pl.Check(err)
	before.Close()
	after := s.Pl.ListenIn(lab.ClientNamespace, before.Addr().String())
	s.Pl.T.Cleanup(func() { after.Close() })
	s.Pl.Server.ServeSSH(after, key, hostKey)
	s.Press("Trust this host and deploy")
}

func setMissingVariable(s *e2e.GitStory) {
	s.See("variables that have no value: SITE")
	s.Press("Set variables for this commit")
	s.Fill("SITE", e2e.EdgeSite)
	s.SeeIn(".changes", "SITE")
	look(s, "missing variable")

	s.Press("Set variables")
	s.SeeIn("[aria-label='Build log']", "pip install")
	look(s, "running build")

	s.SeeIn(revisionsTable, "Revision 1")
	s.SeeIn(attemptsTable, "Open the cafe deployed")
	s.SeeIn("[aria-label=Addresses]", e2e.EdgeSite+" cafe_web valid")
	s.SeeIn("[aria-label=Volumes]", "cafe_data")
	s.Press("Protect cafe", "Protect")
	s.SeeIn(".summary", "protected")
	look(s, "live")
}

func signGuestbook(s *e2e.GitStory) {
	s.Pl.WaitPage(e2e.EdgeSite, "The Harbor Cafe")
	stackPage := s.Eval("location.href")
	s.Load(s.Eval(`document.querySelector("[aria-label=Addresses] a").href`))
	s.Fill("Your words", firstEntry)
	s.Press("Sign the guestbook")
	s.SeeIn("ul", firstEntry)
	look(s, "site")
	s.Load(stackPage)
}

func changeVariable(s *e2e.GitStory) {
	s.Press("Show SITE")
	s.SeeIn("dialog", e2e.EdgeSite)
	s.Press("Close", "Change SITE")
	s.Fill("New value", e2e.CafeSite)
	s.SeeIn("dialog .notice", e2e.EdgeSite)
	s.Until(`document.querySelector("dialog .primary").ariaDisabled === "true"`)
	look(s, "change a variable")

	s.Press("Allow this change to the routes", "Change")
	s.SeeIn(revisionsTable, "Revision 2 live")
	s.Pl.WaitPage(e2e.CafeSite, firstEntry)
	s.Press("Changes in revision 2")
	s.SeeIn(".changes", "shoal.http", e2e.EdgeSite+" → "+e2e.CafeSite)
	look(s, "changes")
	s.Press("Close")
}

func readFailure(s *e2e.GitStory) {
	const badStep = "RUN python -m menu\n"
	broken := push(s, "Print the menu", "Dockerfile", "USER", badStep+"USER")
	s.Press("Sync cafe", "Sync")
	s.See("The last commit failed", "Print the menu failed")
	look(s, "failed commit")
	s.Pl.WaitPage(e2e.CafeSite, firstEntry)

	push(s, "Drop the menu", "Dockerfile", badStep, "")
	push(s, "Open at night", "templates/index.html", "9 to 5", "9 to 11")
	s.Press("Sync cafe", "Sync")
	s.SeeIn(attemptsTable, "Open at night deployed")
	s.Pl.WaitPage(e2e.CafeSite, "9 to 11")

	s.Press("Log of " + broken)
	s.SeeIn("dialog .log", "No module named menu")
	look(s, "earlier log")
	s.Press("Close")
}

// rollBack returns to the first revision, which had another SITE. The site must keep its current address.
func rollBack(s *e2e.GitStory) {
	s.Press("Roll back to revision 1")
	s.SeeIn(".changes", "cafe_web", "image")
	look(s, "roll back")

	s.Press("Allow this change to the data", "Roll back") // the stack is protected, and a migration stays
	s.SeeIn(revisionsTable, "Revision 4 live")
	s.Pl.WaitPage(e2e.CafeSite, "9 to 5")
	s.Pl.WaitPage(e2e.CafeSite, firstEntry)
	look(s, "rolled back")
}

func restoreBackup(s *e2e.GitStory) {
	s.Pl.CLI(1, "backup", "create", "offsite", filepath.Join(s.Pl.Dir(), "backups"))
	s.Pl.CLI(1, "volume", "update", "--backup", "offsite", "cafe_data")
	s.Press("cafe", "Back up cafe_data", "Back up")
	s.SeeMessage("Backing up cafe_data")
	s.Pl.WaitPrints(1, "volume ls --swarm --format json", `"Answered":1`)

	s.Pl.Query("cafe", "delete from entries")
	s.Press("Restore cafe_data")
	s.SeeIn("dialog", "keeps the current data")
	look(s, "restore")
	s.Press("Restore")
	s.Pl.WaitPage(e2e.CafeSite, firstEntry)
}

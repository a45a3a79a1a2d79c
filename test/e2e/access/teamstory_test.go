package access_test

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
)

func tellTeamStories(tl *e2e.TestLab) {
	for _, stack := range []string{"blog", "bank"} {
		tl.CLI(1, "service", "create", "--detach", "--name", stack+"_web",
			"--label", "com.docker.stack.namespace="+stack, "hello:1")
	}

	b := startTeamBrowser(tl)
	for i, user := range storyUsers() {
		tl.T.Run(user.String(), func(t *testing.T) {
			tl := tl.ForSubtest(t)
			link := tl.CLI(1, "console", "user", "create", "--role", "admin", fmt.Sprint("admin", i))
			s := story{Page: b.Open(t, link, user), tl: tl, name: fmt.Sprint("kim", i)}
			s.shareStack(fmt.Sprint("admin", i))
		})
	}
}

// startTeamBrowser returns a browser that reaches the team's console on node2.
func startTeamBrowser(tl *e2e.TestLab) *browser.Browser {
	// Chromium does not know the lab's authority. The clients before it have verified the certificate.
	rules := "MAP " + consoleHost + " " + tl.ForwardFromLoopback(tl.Host(2).Addr+":8443") +
		", MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
	return browser.Start(tl.T, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)
}

func (s story) shareStack(admin string) {
	s.acceptInvitation("blog")
	s.Press("Settings", "Invite a person")
	s.Fill("Name", s.name)
	s.Fill("Roles", "operator:blog")
	s.Press("Create the link")
	s.SeeIn("dialog", "#invite=")
	s.Inspect()

	s.Load(s.Eval(`document.querySelector("dialog code").textContent`))
	s.acceptInvitation("blog")
	s.SeeNo("bank")
	s.Visit("#/service/blog_web")
	s.Press("Restart blog_web", "Restart")
	s.Until(`!document.querySelector("dialog")`)
	s.Press("Settings")
	s.See("(operator:blog)")
	s.SeeNo("People")
	s.Press("Sign out")

	s.Fill("Name", admin)
	s.Fill("Password", "not the password")
	s.Press("Sign in")
	s.See("the password is wrong")
	s.Audit()
	s.Fill("Password", e2e.StoryPassword)
	s.Press("Sign in", "Audit log")
	s.Until(fmt.Sprintf(`[...document.querySelectorAll("tr")].some((row) =>
		[%q, "restart", "blog_web"].every((text) => row.textContent.includes(text)))`, s.name))

	s.Press("Settings", "Roles of "+s.name)
	s.Fill("Roles", "viewer:"+s.name)
	s.Press("Save")
	s.SeeIn("table", "viewer:"+s.name)
	s.Audit()

	s.tl.CLI(3, "console", "logout", admin)
	s.SeeIn("h1", "Sign in")
}

func (s story) acceptInvitation(stack string) {
	s.Fill("Password", e2e.StoryPassword)
	s.Fill("Repeat the password", e2e.StoryPassword)
	s.Inspect()
	s.Press("Save and sign in")
	s.See(stack)
}

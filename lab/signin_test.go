package lab_test

import (
	"bufio"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/issuer"
)

// outsider is a machine beside the swarm, with a home of its own and no other variables than env.
type outsider struct {
	tl   *testLab
	home string
	env  []string
}

func (tl *testLab) newOutsider(env ...string) outsider { return outsider{tl, tl.t.TempDir(), env} }

func (o outsider) start(args ...string) *runningClient {
	program := []string{"netns", "exec", lab.ClientNamespace, filepath.Join(o.tl.Root, "bin/shoal")}
	cmd := exec.CommandContext(o.tl.t.Context(), "ip", append(program, args...)...)
	cmd.Dir = o.home
	cmd.Env = append([]string{"HOME=" + o.home}, o.env...)

	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	o.tl.check(errors.Join(inErr, outErr, out.(*os.File).SetDeadline(time.Now().Add(3*time.Minute))))

	cmd.Stderr = cmd.Stdout
	o.tl.check(cmd.Start())
	return &runningClient{o.tl, cmd, in, bufio.NewReader(out)}
}

// want runs a command that must print the text and exit with the code.
func (o outsider) want(code int, text string, args ...string) {
	o.tl.t.Helper()
	c := o.start(args...)
	c.readUntil(text)
	c.wantExit(code)
}

// TestSignIn uses a swarm of three managers from outside: as a CI's jobs, as a person, and with a token.
func TestSignIn(t *testing.T) {
	tl := newTestLab(t, 3)
	tl.createSwarm(3, 3)
	token := tl.createToken(1, "script", "operator:shop")
	pin := tl.shoal(1, "console", "ca", "--pin")

	t.Run("pipelines", func(t *testing.T) { signInPipelines(tl.forSubtest(t), pin) })
	t.Run("browser", func(t *testing.T) { signInByBrowser(tl.forSubtest(t), pin) })

	tl.check(tl.Kill(t.Context(), 1))
	tl.newOutsider("SHOAL_TOKEN="+token).want(0, "NAME", "service", "ls")
}

// startIssuer starts a stand-in for GitHub and GitLab on the client, and returns it and its certificate's file.
func (tl *testLab) startIssuer() (ci *issuer.Issuer, caFile string) {
	tl.check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		ci, err = issuer.Start(netip.MustParseAddr(lab.ClientAddr))
		return err
	}))
	tl.t.Cleanup(ci.Close)

	caFile = filepath.Join(tl.t.TempDir(), "issuer.pem")
	tl.check(os.WriteFile(caFile, []byte(ci.CACert), 0o644))
	return ci, caFile
}

func signInPipelines(tl *testLab, pin string) {
	ci, caFile := tl.startIssuer()
	grant := func(name string, claims ...string) {
		args := []string{"console", "grant", name, "operator:shop", "--issuer", ci.URL, "--issuer-ca-cert", caFile}
		tl.shoal(2, append(args, claims...)...)
	}
	grant("ci:hub", "--claim=repository_id=74", "--claim=ref=refs/heads/main")
	grant("ci:lab", "--claim=project_id=42", "--claim=ref_protected=true")

	url := tl.listenerURL(2)
	job := func(env ...string) outsider {
		return tl.newOutsider(append(env, "SHOAL_HOST="+url, "SHOAL_PIN="+pin, "SSL_CERT_FILE="+caFile)...)
	}

	github := job(ci.RunnerVariables(issuer.GitHubJob())...)
	file := "name: shop\nservices: {web: {image: 'hello:1', environment: [ACTIONS_ID_TOKEN_REQUEST_TOKEN]}}"
	tl.check(os.WriteFile(filepath.Join(github.home, "compose.yaml"), []byte(file), 0o644))
	github.want(0, "shop_web", "deploy", "--detach")
	if spec := tl.shoal(1, "service", "inspect", "shop_web"); strings.Contains(spec, github.env[1]) {
		tl.t.Errorf("the runner's token is in the service:\n%s", spec)
	}

	gitlab := job("SHOAL_ID_TOKEN="+ci.Sign(issuer.GitLabJob(), url), "DOCKER_HOST=unix:///none", "DOCKER_TLS_VERIFY=1")
	gitlab.want(0, "shop_web scaled to 0", "service", "scale", "--detach", "shop_web=0")

	branch := issuer.GitLabJob().With(issuer.Claims{"ref_protected": "false"})
	job("SHOAL_ID_TOKEN="+ci.Sign(branch, url)).want(1, "ci:lab does not take ref_protected=false", "service", "ls")

	for who, want := range map[string]string{
		"ci:hub": "ci:hub (acme/shop run 1001) CI create shop_web",
		"ci:lab": "ci:lab (acme/shop pipeline 574) CI scale shop_web",
	} {
		got := tl.shoal(3, "console", "activity", "--user", who, "--format", "{{.Who}} {{.Via}} {{.Action}} {{.Name}}")
		if !strings.Contains(got, want) {
			tl.t.Errorf("got the activity\n%s\nwant %q", got, want)
		}
	}
}

// signInByBrowser has the terminal at the first manager, and the browser at the second.
func signInByBrowser(tl *testLab, pin string) {
	invitation := tl.shoal(1, "console", "user", "create", "--safe-policy=false", "--role", "operator:shop", "anna")
	atSecond := func(text string) string { return tl.listenerURL(2) + regexp.MustCompile(`/#\S+`).FindString(text) }

	laptop := tl.newOutsider("BROWSER=none") // without a PATH, it finds no program to open the link
	login := laptop.start("context", "login", "--pin", pin, "--name", "ops", tl.listenerURL(1))
	link := atSecond(login.readUntil("#login="))

	callback := "127.0.0.1:" + link[strings.LastIndex(link, ".")+1:]
	rules := fmt.Sprintf("MAP %s %s, MAP %s %s, MAP * ~NOTFOUND", tl.Host(2).Addr,
		tl.forwardFromLoopback(tl.listenerAddress(2)), callback, tl.forwardFromLoopback(callback))
	b := browser.Start(tl.t, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)

	p := b.Open(tl.t, atSecond(invitation), browser.Options{})
	p.Fill("Password", storyPassword)
	p.Fill("Repeat the password", storyPassword)
	p.Press("Save and sign in")
	p.Press("Settings", "Sign out")
	p.SeeIn("h1", "Sign in")

	p.Load(link)
	p.Fill("Name", "anna")
	p.Fill("Password", storyPassword)
	p.Press("Sign in")
	p.See("will act as anna, with the roles operator:shop")
	p.Audit()
	p.Press("Confirm")

	login.readUntil("You are signed in as anna (operator:shop)")
	login.wantExit(0)
	p.Until(`document.body.textContent.includes("You are signed in")`)
	laptop.want(0, "NAME", "service", "ls")
	laptop.want(0, "signed out", "context", "logout")
	laptop.want(1, "Run 'shoal context login", "service", "ls")

	login = laptop.start("context", "login", "--no-open")
	p.Load(atSecond(login.readUntil("#login=")))
	p.Press("Confirm")
	p.See("Paste this code")
	p.Audit()

	fmt.Fprintln(login.in, p.Eval(`document.querySelector(".command code").textContent`))
	login.wantExit(0)
	laptop.want(0, "NAME", "service", "ls")
}

package cloud_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/lab/awstest"
)

// accidents is a rented swarm with the guestbook, to which one accident happens after another. Each computer is a home
// folder on the lab's laptop.
type accidents struct {
	*cloudLab
	address, repository string
	advisedURL          string
	rows                []string // those that the site has confirmed
}

// on runs a script on a computer that has the provider's credentials.
func (a *accidents) on(computer string, code int, script string, words ...string) string {
	a.T.Helper()
	return a.Expect(code, fmt.Sprintf("name=%s; . ./computer; %s", computer, script), words...)
}

func (a *accidents) createSwarm() {
	a.WriteFile("computer", fmt.Appendf(nil, "set -e; mkdir -p $name/.ssh; cd $name; export HOME=$PWD '%s'\n",
		strings.Join(a.environment, "' '")))
	a.on("first", 0, `ssh-keygen -q -t ed25519 -N '' -C first -f .ssh/work; cp .ssh/work.pub alone.pub`)
	for _, computer := range []string{"colleague", "new"} {
		a.on(computer, 0, `ssh-keygen -q -t ed25519 -N '' -C $name -f .ssh/id_ed25519`)
	}

	empty := a.account.List()
	a.on("first", 1, `shoal cloud create --provider $PROVIDER --ssh-key alone.pub --yes shop`, "ssh cannot log in")
	a.wantAccount(empty)

	a.on("first", 0, `shoal cloud create --provider $PROVIDER --ssh-key .ssh/work.pub --yes shop`, "is ready")
	a.address = a.on("first", 0, `shoal cloud ls --format '{{.Address}}'`)
	a.advisedURL = "http://" + a.address + ":8080"
	if a.stacks != nil { // the machines know the load balancer by a name that the lab does not resolve
		a.advisedURL = "http://" + awstest.BalancerHost + ":8080"
	}

	a.on("first", 0, `cp -R "$ROOT/examples/guestbook" cafe; cd cafe; shoal deploy`, a.advisedURL)
	a.on("first", 0, `shoal stack protect cafe`, "Turning on the provider's deletion lock")
	a.checkRowsAndAddOne()
}

func (a *accidents) checkRowsAndAddOne() {
	a.T.Helper()
	site := "http://" + a.address + ":8080/"
	a.Run("curl -fsS -m 20 --retry 100 --retry-delay 2 --retry-all-errors "+site, a.rows...)

	row := fmt.Sprint("row-", len(a.rows))
	a.Run("curl -fsS -m 20 -o /dev/null -d text=" + row + " " + site)
	a.rows = append(a.rows, row)
}

func (a *accidents) wantAccount(want []string) {
	a.T.Helper()
	if got := a.account.List(); !slices.Equal(got, want) {
		a.T.Errorf("the account has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (a *accidents) letAColleagueReplaceTheServer() {
	a.on("first", 0, `shoal cloud key add --yes ../colleague/.ssh/id_ed25519.pub`)
	a.on("colleague", 0, `shoal cloud create --provider $PROVIDER shop`)
	a.on("colleague", 0, `shoal cloud replace --yes "$(shoal node ls --format '{{.Hostname}}')"`)

	a.on("first", 0, `shoal status cafe`, "The context shop now leads to", a.advisedURL)
	a.checkRowsAndAddOne()
}

func (a *accidents) loseTheLaptop() {
	a.on("new", 0, `shoal cloud ls --provider $PROVIDER`, "SWARM\nshop\n")
	a.on("new", 1, `shoal cloud create --provider $PROVIDER shop`, "refuses this computer's SSH key")
	a.on("new", 1, `shoal cloud rm --provider $PROVIDER --allow data --yes shop`, "--allow data,protected")

	a.on("colleague", 0, `shoal cloud key add --yes --name shop ../new/.ssh/id_ed25519.pub`)
	a.on("new", 0, `shoal cloud create --provider $PROVIDER shop`)

	lost := strings.Fields(a.on("first", 0, `ssh-keygen -l -f .ssh/work`))[1]
	a.on("new", 0, `shoal cloud key ls`, lost, " first\n", " colleague\n")
	a.on("new", 0, `shoal cloud key rm --yes `+lost)
	a.on("first", 1, `shoal service ls`, "refuses this computer's SSH key")
	a.checkRowsAndAddOne()
}

var advisedRestore = regexp.MustCompile(`shoal cloud create .*\\\n.*`)

func (a *accidents) loseTheServer() {
	a.on("new", 0, `shoal secret create key ../s3-key; shoal backup create --all --key-secret key offsite `+
		a.repository+`; shoal backup password offsite >password; until shoal backup status >log 2>&1; do sleep 2; done`)

	const host = balancerHost + 1 // the second server
	a.Check(a.cutPower(a.T.Context(), host))
	a.on("new", 0, `shoal cloud ls`, "does not answer", "--restore REPOSITORY")
	a.account.(interface{ PowerOff(n int) }).PowerOff(host)
	a.on("new", 1, `shoal service ls`, "no server is running")

	advice := advisedRestore.FindString(a.on("new", 0, `shoal cloud ls`, "no server is running"))
	placeholders := strings.NewReplacer("REPOSITORY", a.repository, "KEY_FILE", "../s3-key", "PASSWORD_FILE",
		"password")
	a.on("new", 0, "yes | "+placeholders.Replace(advice), "Point your domains at "+a.address, "You pay for")
	a.checkRowsAndAddOne()

	a.on("new", 0, `shoal status cafe`, a.advisedURL)
	a.on("first", 1, `shoal service ls`, "refuses this computer's SSH key")
}

func tellAccidents(t *testing.T, provider string) {
	a := &accidents{cloudLab: newCloudLab(t, provider)}
	a.repository = a.startBucket()
	empty := a.account.List()

	a.createSwarm()
	a.letAColleagueReplaceTheServer()
	a.loseTheLaptop()
	a.loseTheServer()

	a.on("new", 0, `shoal cloud ls`, "You pay for")
	a.on("new", 0, `shoal stack unprotect cafe; shoal cloud rm --allow data --yes shop`)
	a.wantAccount(empty)
}

func TestCloudOnAWSWithAccidents(t *testing.T) { tellAccidents(t, "aws") }

func TestCloudOnHetznerWithAccidents(t *testing.T) { tellAccidents(t, "hetzner") }

// Package exposure is the property test of locks, for the simulation and for the lab. It edits a Compose file at
// random, and deploys each version with Shoal's client or as Docker's does. In between it deploys older and failing
// files, rolls the stack or a service back, restores a backup, and removes them. Visitors with and without a listed
// address, a password and a token then try every address that any such file can have. What they reach is the oracle
// (locks.go):
//
//   - A request that a login, an allowlist or a bind address has turned away does not get in until its address is
//     unlocked. That also holds while a command runs. An operator opens no bind address.
//   - Without a refusal, no deploy opens a port beside a route's check, or lets anybody into a protected stack.
//   - No address that was open gets a 503 from a lock, and a deploy by Shoal's client causes no 503 at all.
//   - An unchanged file is not refused and changes nothing, also after `stack rm`. No site's lock refuses a rollback.
//   - A refusal changes nothing, and the flags or commands that it prints get the file through.
//   - `shoal ports` lists exactly what the requests reach (list.go).
package exposure

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// Stack is the name of the stack under test.
const Stack = "shop"

const repository = "far"

// Source is where a request comes from.
type Source string

// The files' allowlists may have Office and Partner, and never have Stranger.
const (
	Stranger   Source = "the stranger"
	Office     Source = "the office"
	Partner    Source = "the partner"
	FirstNode  Source = "the first node"
	SecondNode Source = "the second node"
)

func (s Source) isNode() bool { return s == FirstNode || s == SecondNode }

// Role is that of a command.
type Role string

// The values of [Role].
const (
	Admin    Role = "admin"
	Operator Role = "operator:" + Stack
)

// Swarm has two nodes, the console, and the edge on the first node. Its methods must be safe for concurrent use.
type Swarm interface {
	// Run runs the client, and returns all that it has printed, including its error.
	Run(role Role, args ...string) (string, error)
	// DeployAsDocker does what `docker stack deploy --prune` does with a file, as an admin.
	DeployAsDocker(path string) (string, error)
	// DescribeProgram returns the Compose keys of a service that responds to all requests on port 80.
	DescribeProgram(image int, service string) map[string]any
	AddressOf(Source) string

	// Visit sends a request to the edge, and Connect one to a node's port. They return the full name of the service
	// that has responded, [Unavailable], or "".
	Visit(from Source, r *http.Request) string
	Connect(from Source, address string, port int) string

	// Await returns nil if check does so once the swarm is at rest.
	Await(check func() error) error
	// Tick returns a channel that receives when the locked requests are to be sent again during a command.
	Tick() <-chan time.Time
}

// Tester runs a seed on a swarm.
type Tester struct {
	// Counts shows how much the seeds have tested.
	Counts Counts

	swarm      Swarm
	dir, token string
	requests   []request
	hasBackups bool
}

// Counts counts the steps, and what they have met.
type Counts struct {
	Deployed, DeployedAsDocker, Repeated, Failed, RolledBack, Restored, Removed int
	// Blocked steps have ended with a lock that responds with 503.
	UnlockFlags, UnlockCommands, Blocked int
}

// Add adds the counts of another tester.
func (c *Counts) Add(other Counts) {
	c.Deployed += other.Deployed
	c.DeployedAsDocker += other.DeployedAsDocker
	c.Repeated += other.Repeated
	c.Failed += other.Failed
	c.RolledBack += other.RolledBack
	c.Restored += other.Restored
	c.Removed += other.Removed
	c.UnlockFlags += other.UnlockFlags
	c.UnlockCommands += other.UnlockCommands
	c.Blocked += other.Blocked
}

// Unavailable is what [Swarm.Visit] returns for the status 503.
const Unavailable = "503"

var tokenPattern = regexp.MustCompile(`shoal_[\w.-]{30,}`)

// NewTester prepares a swarm, and keeps its files in dir. It gives the edge a certificate for all of the sites, so that
// none is ever ordered.
func NewTester(swarm Swarm, dir string) (*Tester, error) {
	t := &Tester{swarm: swarm, dir: dir, requests: listRequests(swarm)}
	certificate := filepath.Join(dir, "sites.pem")
	if err := writeCertificate(certificate); err != nil {
		return nil, err
	}

	for _, args := range [][]string{
		{"secret", "create", "sites", certificate},
		{"edge", "cert", "add", "sites"},
		{"token", "create", "--role=visitor:" + Stack, "visitor"},
	} {
		output, err := t.runAsAdmin(args...)
		if err != nil {
			return nil, err
		}
		t.token = tokenPattern.FindString(output)
	}
	return t, nil
}

// AddBackups creates a backup repository, and so lets the seeds restore the stack.
func (t *Tester) AddBackups(address string) error {
	t.hasBackups = true
	_, err := t.runAsAdmin("backup", "create", repository, address)
	return err
}

func writeCertificate(path string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	if err != nil {
		return err
	}

	now := time.Now()
	template := &x509.Certificate{DNSNames: hosts, NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(1, 0, 0)}
	certificate, certificateErr := x509.CreateCertificate(cryptorand.Reader, template, template, key.Public(), key)
	keyBytes, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certificateErr, keyErr); err != nil {
		return err
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyBytes})...)
	return os.WriteFile(path, text, 0o600)
}

func (t *Tester) runAsAdmin(args ...string) (string, error) {
	output, err := t.swarm.Run(Admin, args...)
	if err != nil {
		err = fmt.Errorf("shoal %s: %w\n%s", strings.Join(args, " "), err, output)
	}
	return output, err
}

// Check takes a number of a seed's steps. Its error describes the first that breaks a rule. Locks outlast their stack,
// so each seed needs a swarm of its own.
func (t *Tester) Check(seed uint64, steps int) error {
	w := &walk{history: &history{Tester: t, locks: locks{}, openers: results{}}, rng: rand.New(rand.NewPCG(seed, 0))}
	for n := 1; n <= steps; n++ {
		fmt.Fprintf(&w.log, "\n# Step %d\n", n)
		if err := w.step(); err != nil {
			return fmt.Errorf("seed %d, step %d: %w\n%s", seed, n, err, &w.log)
		}
	}
	return nil
}

// walk chooses the steps of a seed.
type walk struct {
	*history
	rng *rand.Rand
	// files has those that were live, oldest first.
	files []composeFile
	// deployer is set while the stack is exactly what that client has made of the last file.
	deployer *client
}

func (w *walk) step() error {
	if len(w.files) == 0 {
		var file composeFile
		editor{&file, w.rng, w.swarm}.fill()
		return w.deployFile(file)
	}

	last, deployer, role := &w.last, w.deployer, draw(w.rng, Admin, Operator)
	service := Stack + "_" + draw(w.rng, last.services...).name
	w.deployer = nil

	switch choice := w.rng.IntN(16); {
	case choice == 0:
		return w.deployFile(draw(w.rng, w.files...))
	case choice < 7 || deployer == nil:
		return w.deployFile(w.edit(last))
	case choice < 10 && !w.now.list.hasBlockingLock(): // such a file is not quite live
		w.deployer = deployer
		return w.repeat(*deployer, last, choice > 7)
	case choice <= 10:
		return w.remove("stack", "rm", "--detach=false", Stack)
	case choice == 11:
		return w.remove("service", "rm", service)
	case choice == 12:
		return w.goBack(&w.Counts.RolledBack, role, "service", "rollback", "--quiet", service)
	case choice == 13:
		file := w.edit(last)
		file.broken = draw(w.rng, file.services...).id
		return w.fail(&file)
	case choice == 14 && w.hasBackups:
		return w.restore()
	}
	return w.goBack(&w.Counts.RolledBack, role, "stack", "rollback", "--wait", Stack)
}

// restore backs up the last file's stack, deploys an edit of it, and restores the backup.
func (w *walk) restore() error {
	saved, edited := w.last.clone(), w.edit(&w.last)
	saved.hasData, edited.hasData = true, true
	if _, err := w.deploy(client{role: Admin}, &saved, false); err != nil {
		return err
	}
	if err := w.mustRun(Admin, "volume", "backup", Stack+"_data"); err != nil {
		return err
	}

	at := time.Now().Format(time.RFC3339)
	w.last = saved
	if _, err := w.deploy(client{role: Admin}, &edited, false); err != nil {
		return err
	}

	edited.hasData = false
	w.files, w.last = append(w.files, edited), edited
	return w.goBack(&w.Counts.Restored, Admin, "stack", "restore", "--yes", "--at", at, Stack)
}

func (w *walk) edit(old *composeFile) composeFile {
	file := old.clone()
	names := editor{&file, w.rng, w.swarm}.change(1 + w.rng.IntN(3))
	fmt.Fprintf(&w.log, "# Edits: %s\n", strings.Join(names, ", "))

	// Docker's client takes the services in any order.
	all := file.services
	w.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return file
}

func (w *walk) deployFile(file composeFile) error {
	c := draw(w.rng, client{role: Admin}, client{role: Operator}, client{isDocker: true})
	isProtected := w.rng.IntN(3) == 0 && !c.isDocker && len(w.now.reached) > 0
	c, err := w.deploy(c, &file, isProtected)
	w.files, w.last, w.deployer = append(w.files, file), file, &c
	return err
}

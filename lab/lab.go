// Package lab simulates a cluster of Shoal hosts on one machine. Each host is a network namespace that runs shoald. A
// bridge in a separate namespace, the fabric, connects the hosts, a registry and an outside client. The lab does not
// touch the machine's own network namespace and has no route out.
//
// The package defines the lab's names, addresses and files, which scripts rely on, and simulates power and link
// failures. It owns the namespaces shoal-fabric, shoal-client, shoal-registry and shoal-nodeN, the cgroups under
// /shoal-lab, and the directories /run/shoal-lab and .lab in the repository. Like an operator, it knows shoald only
// by its configuration file, socket and process.
//
// Because the names are fixed, creating a lab removes the previous one, even if it belongs to another clone of the
// repository. Labs that run at the same time, as the tests' do, each need [Lab.RunApart].
package lab

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
)

// Names and addresses that scripts rely on. The addresses are from the benchmarking range of RFC 2544, which is never
// routed.
const (
	// fabricNamespace holds the bridge that connects the other namespaces.
	fabricNamespace = namespacePrefix + "fabric"
	// ClientNamespace is the namespace of a client outside the swarm.
	ClientNamespace = namespacePrefix + "client"
	// ClientAddr is the outside client's address.
	ClientAddr = "198.18.0.250"
	// RegistryNamespace is where the registry runs.
	RegistryNamespace = namespacePrefix + "registry"
	// registryAddr is the registry's address.
	registryAddr = "198.18.0.251"
	// Registry is the registry's host and port, as used in image names.
	Registry = registryAddr + ":5000"
	// Authority and DNSServer are an ACME server and its name server, beside the registry.
	Authority = registryAddr + ":14000"
	DNSServer = registryAddr + ":8053"
	// DNSServer forwards queries about Zone to ZoneServer, which the tests that need it start.
	Zone       = "sites.test"
	ZoneServer = ClientAddr + ":53"
	// maxNodes limits the number of hosts. A host's number is the last byte of its address.
	maxNodes = 240
)

// namespacePrefix starts the name of each of the lab's network namespaces.
const namespacePrefix = "shoal-"

// subnetBits is the prefix length of the lab's network, 198.18.0.0/24.
const subnetBits = 24

// addr6 returns the IPv6 counterpart of a lab address: the same final number in the benchmarking range of RFC 5180.
func addr6(addr string) string {
	return "2001:2::" + addr[strings.LastIndexByte(addr, '.')+1:]
}

// dirPrefix starts the name of the directory, in the clone, that holds the hosts' files.
const dirPrefix = ".lab"

// runRoot holds, per clone, the state that hosts lose on power failure: sockets and container state. It is outside
// the clone to keep socket paths short.
const runRoot = "/run/shoal-lab"

// maxSocketPath is the length limit of a Unix socket path: sun_path has 108 bytes including the NUL; see unix(7).
const maxSocketPath = 107

// hostMarker is an environment variable that identifies a lab process even after its namespace is deleted. Its value
// is the hostname.
const hostMarker = "SHOAL_LAB_HOST"

// Lab manages the lab of one clone of the repository. Methods that do more than return names or paths need root.
type Lab struct {
	// Root is the absolute path of the clone.
	Root string
	// Shoald is the path of the daemon binary, absolute or relative to Root.
	Shoald string
	// Client is the program that [Lab.Shoal] runs.
	Client string
	// Images is the directory of OCI layouts that the registry serves.
	Images string
	// Out receives progress messages. It may be nil.
	Out io.Writer
}

// Open returns the lab of the clone at root, without creating anything.
func Open(root string) (*Lab, error) {
	abs, err := filepath.Abs(root)
	if err != nil {
		return nil, err
	}

	abs, err = filepath.EvalSymlinks(abs)
	if err != nil {
		return nil, err
	}

	return &Lab{
		Root:   abs,
		Shoald: filepath.Join("bin", "shoald"),
		Client: filepath.Join("bin", "shoal"),
		Images: filepath.Join("bin", "images"),
	}, nil
}

// FindRoot returns the nearest directory with a go.mod, searching upward from the working directory.
func FindRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}

	for d := dir; ; d = filepath.Dir(d) {
		if _, err := os.Stat(filepath.Join(d, "go.mod")); err == nil {
			return d, nil
		}
		if d == filepath.Dir(d) {
			return "", fmt.Errorf("%s is not inside a clone of the repository", dir)
		}
	}
}

// Dir returns the directory that holds the hosts' files.
func (l *Lab) Dir() string { return filepath.Join(l.Root, dirPrefix+os.Getenv(suffixEnv)) }

// runDir returns the directory that holds the hosts' exec-roots.
func (l *Lab) runDir() string {
	sum := sha256.Sum256([]byte(l.Dir()))
	return filepath.Join(runRoot, hex.EncodeToString(sum[:4]))
}

// Host holds the names, addresses and paths of one host.
type Host struct {
	N         int    // starts at 1
	Name      string // hostname, nodeN
	Namespace string // network namespace
	Addr      string // IPv4 address
	Addr6     string // IPv6 address
	Dir       string // .lab/nodeN
	Socket    string // Engine API socket
	Log       string // the daemon's output
	PIDFile   string
	Data      string // data-root, which survives a power failure
	Run       string // exec-root, which does not
	Config    string // daemon.json
}

// Host returns the description of host n, whether or not it exists.
func (l *Lab) Host(n int) Host {
	name := fmt.Sprintf("node%d", n)
	dir := filepath.Join(l.Dir(), name)
	return Host{
		N:         n,
		Name:      name,
		Namespace: namespacePrefix + name,
		Addr:      nodeAddr(n).String(),
		Addr6:     addr6(nodeAddr(n).String()),
		Dir:       dir,
		Socket:    filepath.Join(dir, "shoal.sock"),
		Log:       filepath.Join(dir, "shoald.log"),
		PIDFile:   filepath.Join(dir, "shoald.pid"),
		Data:      filepath.Join(dir, "data"),
		Run:       filepath.Join(l.runDir(), name),
		Config:    filepath.Join(dir, "daemon.json"),
	}
}

// bindPath returns the path that the daemon listens on. If Socket is too long, it becomes a symlink to this path.
func (h Host) bindPath() string {
	if len(h.Socket) <= maxSocketPath {
		return h.Socket
	}
	return filepath.Join(h.Run, "shoal.sock")
}

// offFile returns the path of the file that marks the host as powered off.
func (h Host) offFile() string { return filepath.Join(h.Dir, "off") }

// cgroup returns the parent cgroup of the host's containers.
func (h Host) cgroup() string { return CgroupRoot() + "/" + h.Name }

// nodeAddr returns the IPv4 address of host n.
func nodeAddr(n int) netip.Addr { return netip.AddrFrom4([4]byte{198, 18, 0, byte(n)}) }

// Hosts returns the lab's hosts, ordered by number.
func (l *Lab) Hosts() ([]Host, error) {
	var hosts []Host
	for n := 1; n <= maxNodes; n++ {
		h := l.Host(n)
		if _, err := os.Stat(h.Config); os.IsNotExist(err) {
			break
		} else if err != nil {
			return nil, err
		}

		hosts = append(hosts, h)
	}

	return hosts, nil
}

// lookupHost returns host n, or an error if the lab has no such host.
func (l *Lab) lookupHost(n int) (Host, error) {
	hosts, err := l.Hosts()
	if err != nil {
		return Host{}, err
	}
	if len(hosts) == 0 {
		return Host{}, fmt.Errorf("no lab in %s: make one with make lab NODES=3", l.Dir())
	}
	if n < 1 || n > len(hosts) {
		return Host{}, fmt.Errorf("no host %d in this lab: it has hosts 1 to %d", n, len(hosts))
	}

	return hosts[n-1], nil
}

func (l *Lab) logf(format string, args ...any) {
	if l.Out != nil {
		fmt.Fprintf(l.Out, format+"\n", args...)
	}
}

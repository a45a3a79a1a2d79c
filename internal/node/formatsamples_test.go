package node

import (
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/reach"
)

// sampleRecords returns a record of every kind that a new swarm lacks, with values that encodings tend to lose.
// A leader loads them, so none may give it anything to send or change: the zone lacks its key, and the edge is off.
func sampleRecords() []cluster.Object {
	at := time.Date(2026, 5, 1, 12, 0, 0, 123456789, time.UTC)
	zero, interval := uint64(0), 1500*time.Millisecond
	s := &cluster.Service{}
	s.ID, s.Spec.Name, s.Spec.Labels = "service1", "web", map[string]string{"a": "b", "empty": ""}
	s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &zero}
	s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image:           "hello:1",
		Env:             []string{"A=b"},
		StopGracePeriod: &interval,
		Mounts:          []mount.Mount{{Type: mount.TypeVolume, Source: "v", Target: "/v"}},
	}
	s.Spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 0, MaxFailureRatio: 0.25}
	s.Endpoint.Ports = []swarm.PortConfig{{
		Protocol:      network.TCP,
		TargetPort:    80,
		PublishedPort: 8080,
		PublishMode:   swarm.PortConfigPublishModeIngress,
	}}
	s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateCompleted, StartedAt: &at, CompletedAt: &at}
	global := &cluster.Service{}
	global.ID, global.Spec.Name, global.Spec.Mode.Global = "service2", "agent", &swarm.GlobalService{}
	task := &cluster.Task{
		ServiceName: "web",
		SpecVersion: 7,
		StartAt:     at,
		Released:    true,
		Attempt:     3,
		RunningAt:   at,
		EndedAt:     at,
		HostPorts:   []swarm.PortConfig{{TargetPort: 53}},
	}
	task.ID, task.ServiceID, task.Slot, task.NodeID, task.DesiredState = "task1", "service1", 1, "w1",
		swarm.TaskStateRunning
	task.Status = swarm.TaskStatus{
		Timestamp:       at,
		State:           swarm.TaskStateRunning,
		Message:         "started",
		ContainerStatus: &swarm.ContainerStatus{ContainerID: "c", PID: 9},
	}
	task.NetworksAttachments = []swarm.NetworkAttachment{{
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.5/24")},
	}}
	n := &cluster.Network{}
	n.ID, n.Spec.Name, n.DriverState.Options = "network1", "backend", map[string]string{"vni": "4097"}
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{
		Subnet:  netip.MustParsePrefix("10.0.1.0/24"),
		Gateway: netip.MustParseAddr("10.0.1.1"),
	}}}
	c := &cluster.Claim{
		ID:         cluster.ClaimRemoved("gone"),
		Owner:      "gone",
		OwnerName:  "node9",
		ReleasedAt: 12,
	}
	secret := &cluster.Secret{}
	secret.ID, secret.Spec.Name = "secret1", "password"
	config := &cluster.Config{}
	config.ID, config.Spec.Name, config.Spec.Data = "config1", "settings", []byte{0, 1, 0xff, '\n'}
	return []cluster.Object{s, global, task, n, c, secret, &cluster.SecretData{
		ID:   "secret1",
		Data: []byte("of no use to anybody\x00\xff"),
	}, config,
		&cluster.Alert{AlertInfo: cluster.AlertInfo{ID: "alert1", Rule: "busy", Since: at, ClearedAt: at}},
		&cluster.AlertRule{Spec: cluster.AlertRuleSpec{Name: "busy", For: time.Minute, Node: "*", Above: "cpu=1.5"}},
		&cluster.Receiver{ID: "receiver1", Spec: cluster.ReceiverSpec{Name: "ops", Type: cluster.ReceiverSlack}},
		&cluster.Silence{ID: "silence1", Spec: cluster.SilenceSpec{Stack: "shop"}, Until: at},
		&cluster.Notice{ID: "notice1", ReceiverID: "removed", Failures: 1, RetryAt: at.AddDate(100, 0, 0)},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite", Address: "/mnt/backups"}, Password: "none"},
		&cluster.DNSZone{ID: "example.test", Published: []string{"www.example.test"}, Spec: cluster.DNSZoneSpec{
			Name:     "example.test",
			Provider: cluster.ProviderRFC2136,
			Secret:   "removed",
			Site:     "default",
			TTL:      time.Minute,
		}},
		&cluster.Credentials{ID: "service1", Auth: map[string]string{"docker.io/library/hello": "e30="}},
		&cluster.Console{ID: cluster.SingletonID, Spec: cluster.ConsoleSpec{Host: "console.example.test", Port: 8443}},
		&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:shop"}, InvitedUntil: at},
		&cluster.Session{ID: "hash", Accounts: []string{"anna"}, EndsAt: at}, &cluster.Audit{ID: "1", Who: "anna"},
		sampleEdge(), sampleCertificate(at),
		&cluster.Volume{ID: "volume1", Name: "data", Home: "w1"},
		&cluster.RegistryLogin{Spec: cluster.RegistryLoginSpec{Prefix: "registry.example.test/acme"}, Password: "none"},
		&cluster.OwnCertificate{
			OwnCertificateInfo: cluster.OwnCertificateInfo{Secret: "tls", Names: []string{"*.a.test"}, NotAfter: at},
			Pair:               httproute.KeyPair{Chain: "chain\n", Key: "key\n"},
		},
		&cluster.Policy{Spec: cluster.PolicySpec{
			Stacks:      "shop*",
			Default:     cluster.Amounts{NanoCPUs: 5e8, MemoryBytes: 1 << 28, Pids: 100},
			Total:       cluster.Amounts{MemoryBytes: 1 << 40},
			Constraints: []string{"node.role==worker"},
			Hosts:       []string{"*.shop.test"},
			Ports:       []string{"8000-8099"},
			Egress:      "public",
		}},
		&cluster.PreviewRules{ID: "shop", Spec: cluster.PreviewSpec{Domain: "preview.test", Max: 1, TTL: time.Hour}},
		&cluster.Variables{
			Stack:   "shop",
			Secrets: map[string][]byte{"shop_key": {0xff}},
			VariableSet: cluster.VariableSet{Number: 2, Files: []string{".env"}, Variables: []cluster.Variable{
				{VariableID: cluster.VariableID{File: ".env", Name: "A"}, Value: "b\n", ChangedIn: 2, ChangedAt: at},
			}},
		},
		sampleOperation(at),
		sampleLocks(),
		&cluster.Maintenance{ID: "shop", IsOn: true, Spec: cluster.MaintenanceSpec{
			Page:       "<h1>Back soon</h1>\n",
			RetryAfter: time.Minute,
		}},
		&cluster.Preview{ID: "shop--a", Parent: "shop", Left: time.Hour},
		sampleStack(at), sampleFollow(), sampleImage(at), &cluster.UnlockKey{ID: cluster.SingletonID}}
}

func sampleStack(at time.Time) *cluster.Stack {
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_web"}}
	return &cluster.Stack{
		ID:       "shop",
		Outcomes: []cluster.Outcome{{Number: 1, ID: "config1", State: cluster.RevisionFailed, Service: spec.Name}},
		Rollout: &cluster.Rollout{
			Author:    cluster.Author{Name: "anna", Grants: []cluster.Grant{"operator:shop"}},
			Changes:   []*cluster.ServiceChange{{Name: spec.Name, Spec: spec, Progress: cluster.ChangeInHooks}},
			StartedAt: at,
		},
	}
}

func sampleLocks() *cluster.Locks {
	route := cluster.Lock{
		Class:      cluster.LockLogin,
		Host:       "shop.test",
		Rule:       "Host(`shop.test`)",
		Priority:   17,
		Owner:      "shop_web",
		Services:   []string{"shop_web"},
		Exceptions: []cluster.LockException{{Bypass: "8080/tcp", Service: "shop_web", IsBeside: true}},
	}
	port := cluster.Lock{
		Class:  cluster.LockAddress,
		Ports:  reach.PortRange{First: 5432, Last: 5432, Protocol: "tcp"},
		Target: 5432,
		Owner:  "shop_db",
		Value:  "127.0.0.1",
	}
	return &cluster.Locks{
		ID:       "shop",
		Items:    []cluster.Lock{route, port},
		Unlocked: []cluster.PendingUnlock{{Unlock: cluster.Unlock{Address: "5432/tcp", IsByAdmin: true}}},
	}
}

// sampleOperation returns a restart that waits for its first service, and has a century to do so.
func sampleOperation(at time.Time) *cluster.Operation {
	return &cluster.Operation{
		ID:     "operation1",
		Stack:  "shop",
		Action: cluster.OperationRestart,
		Author: cluster.Author{Name: "anna", Via: "token", Grants: []cluster.Grant{"operator:shop"}},
		Stages: [][]cluster.OperationStep{
			{{Action: cluster.OperationRestart, Object: cluster.KindService, Name: "web", ID: "service1"}},
		},
		Timeout:   100 * 365 * 24 * time.Hour,
		KillAfter: new(time.Duration),
		Made:      1,
		MovedAt:   at,
	}
}

// sampleFollow returns a record whose owner is gone, so that no leader looks at its repository.
func sampleFollow() *cluster.Follow {
	return &cluster.Follow{
		ID:     "shop",
		Spec:   cluster.FollowSpec{URL: "https://git.example.test/shop.git", Ref: "main", Files: []string{"deploy"}},
		Owner:  cluster.FollowOwner{Name: "ben", Accounts: []string{"removed"}},
		Status: cluster.FollowStatus{Starts: 1, Digest: "digest"},
	}
}

func sampleImage(at time.Time) *cluster.Image {
	root := cluster.ImageBlob{MediaType: "application/vnd.oci.image.index.v1+json", Digest: "sha256:01", Size: 2}
	part := cluster.ImagePart{ImageBlob: root, Platform: swarm.Platform{OS: "linux", Architecture: "arm64"}, Node: "w1"}
	return &cluster.Image{
		ID:       root.Digest,
		Names:    []string{"app:1", "swarm.alt/shop/web"},
		Stack:    "shop",
		Sources:  []string{"one", "two"},
		Root:     root,
		Index:    "{}",
		Parts:    []cluster.ImagePart{part},
		Keepers:  []string{"w1", "w2"},
		UnusedAt: at,
		Holders:  []string{"w1"},
	}
}

func sampleEdge() *cluster.Edge {
	return &cluster.Edge{
		ID:         cluster.SingletonID,
		Token:      "token",
		AccountKey: []byte{0, 1, 0xff},
		Spec: cluster.EdgeSpec{
			Email:          "ops@example.test",
			CA:             "https://ca.example.test/directory",
			CACert:         "root\n",
			Constraints:    []string{"node.labels.edge==true"},
			TrustedProxies: []netip.Prefix{netip.MustParsePrefix("2001:db8::/32")},
			SkipDNSCheck:   true,
			DNSServer:      netip.MustParseAddrPort("192.0.2.1:53"),

			EABKeyID:        "kid",
			EABSecret:       "removed",
			TrustCloudflare: true,
		},
	}
}

func sampleCertificate(at time.Time) *cluster.Certificate {
	pair := httproute.KeyPair{Chain: "chain\n", Key: "key\n"}
	return &cluster.Certificate{
		ID:        "www.example.test",
		Pair:      pair,
		CA:        "https://ca.example.test/directory",
		NotAfter:  at.AddDate(100, 0, 0),
		RenewAt:   at.AddDate(99, 0, 0),
		Challenge: httproute.Challenge{Token: "token", Response: "response", ALPN: pair},
		Problem:   "refused",
		Failures:  1,
		RetryAt:   at.AddDate(98, 0, 0),
	}
}

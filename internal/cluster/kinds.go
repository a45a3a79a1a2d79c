package cluster

// kindTable has a row for every kind of record. Snapshots are written in its order.
var kindTable = []struct {
	kind      Kind
	newRecord func() Object
	level     int // the feature level from which a swarm may hold such a record
}{
	{KindSwarm, func() Object { return &Swarm{} }, Level1},
	{KindNode, func() Object { return &Node{} }, Level1},
	{KindService, func() Object { return &Service{} }, Level1},
	{KindTask, func() Object { return &Task{} }, Level1},
	{KindNetwork, func() Object { return &Network{} }, Level1},
	{KindClaim, func() Object { return &Claim{} }, Level1},
	{KindAuthority, func() Object { return &Authority{} }, Level1},
	{KindSecret, func() Object { return &Secret{} }, Level1},
	{KindSecretData, func() Object { return &SecretData{} }, Level1},
	{KindConfig, func() Object { return &Config{} }, Level1},
	{KindCredentials, func() Object { return &Credentials{} }, Level1},
	{KindUnlockKey, func() Object { return &UnlockKey{} }, Level1},
	{KindConsole, func() Object { return &Console{} }, Level3},
	{KindAccount, func() Object { return &Account{} }, Level3},
	{KindSession, func() Object { return &Session{} }, Level3},
	{KindAudit, func() Object { return &Audit{} }, Level3},
	{KindEdge, func() Object { return &Edge{} }, Level2},
	{KindCertificate, func() Object { return &Certificate{} }, Level2},
	{KindVolume, func() Object { return &Volume{} }, Level3},
	{KindDNSZone, func() Object { return &DNSZone{} }, Level3},
	{KindBackupPlace, func() Object { return &BackupPlace{} }, Level3},
	{KindAlert, func() Object { return &Alert{} }, Level3},
	{KindAlertRule, func() Object { return &AlertRule{} }, Level3},
	{KindReceiver, func() Object { return &Receiver{} }, Level3},
	{KindSilence, func() Object { return &Silence{} }, Level3},
	{KindNotice, func() Object { return &Notice{} }, Level3},
	{KindImage, func() Object { return &Image{} }, Level4},
	{KindFollow, func() Object { return &Follow{} }, Level4},
	{KindRegistryLogin, func() Object { return &RegistryLogin{} }, Level4},
	{KindOwnCertificate, func() Object { return &OwnCertificate{} }, Level4},
	{KindPolicy, func() Object { return &Policy{} }, Level5},
	{KindStack, func() Object { return &Stack{} }, Level5},
	{KindPreviewRules, func() Object { return &PreviewRules{} }, Level5},
	{KindPreview, func() Object { return &Preview{} }, Level5},
	{KindVariables, func() Object { return &Variables{} }, Level6},
	{KindMaintenance, func() Object { return &Maintenance{} }, Level7},
}

// Kinds lists every kind of record.
func Kinds() []Kind {
	var kinds []Kind
	for _, row := range kindTable {
		kinds = append(kinds, row.kind)
	}
	return kinds
}

// New returns an empty record of the kind, or nil if the kind is unknown.
func New(k Kind) Object {
	for _, row := range kindTable {
		if row.kind == k {
			return row.newRecord()
		}
	}
	return nil
}

// FeatureLevel returns the feature level that a swarm needs before it may hold a record of the kind, or 0 if the kind
// is unknown.
func (k Kind) FeatureLevel() int {
	for _, row := range kindTable {
		if row.kind == k {
			return row.level
		}
	}
	return 0
}

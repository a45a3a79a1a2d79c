package cluster

// kindTable has a row for every kind of record. Snapshots are written in its order.
var kindTable = []struct {
	kind      Kind
	newRecord func() Object
}{
	{KindSwarm, func() Object { return &Swarm{} }},
	{KindNode, func() Object { return &Node{} }},
	{KindService, func() Object { return &Service{} }},
	{KindTask, func() Object { return &Task{} }},
	{KindNetwork, func() Object { return &Network{} }},
	{KindClaim, func() Object { return &Claim{} }},
	{KindAuthority, func() Object { return &Authority{} }},
	{KindSecret, func() Object { return &Secret{} }},
	{KindSecretData, func() Object { return &SecretData{} }},
	{KindConfig, func() Object { return &Config{} }},
	{KindCredentials, func() Object { return &Credentials{} }},
	{KindUnlockKey, func() Object { return &UnlockKey{} }},
	{KindConsole, func() Object { return &Console{} }},
	{KindAccount, func() Object { return &Account{} }},
	{KindSession, func() Object { return &Session{} }},
	{KindAudit, func() Object { return &Audit{} }},
	{KindEdge, func() Object { return &Edge{} }},
	{KindCertificate, func() Object { return &Certificate{} }},
	{KindVolume, func() Object { return &Volume{} }},
	{KindDNSZone, func() Object { return &DNSZone{} }},
	{KindBackupPlace, func() Object { return &BackupPlace{} }},
	{KindAlert, func() Object { return &Alert{} }},
	{KindAlertRule, func() Object { return &AlertRule{} }},
	{KindReceiver, func() Object { return &Receiver{} }},
	{KindSilence, func() Object { return &Silence{} }},
	{KindNotice, func() Object { return &Notice{} }},
	{KindImage, func() Object { return &Image{} }},
	{KindFollow, func() Object { return &Follow{} }},
	{KindRegistryLogin, func() Object { return &RegistryLogin{} }},
	{KindOwnCertificate, func() Object { return &OwnCertificate{} }},
	{KindPolicy, func() Object { return &Policy{} }},
	{KindStack, func() Object { return &Stack{} }},
	{KindPreviewRules, func() Object { return &PreviewRules{} }},
	{KindPreview, func() Object { return &Preview{} }},
	{KindVariables, func() Object { return &Variables{} }},
	{KindMaintenance, func() Object { return &Maintenance{} }},
	{KindOperation, func() Object { return &Operation{} }},
	{KindLocks, func() Object { return &Locks{} }},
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

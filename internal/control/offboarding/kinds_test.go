package offboarding

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

const advice = "If a person can make, read or keep a credential there, end it in End, or list it in Describe or in " +
	"disaster.ListOutsideCredentials, and in \"When somebody leaves\" of the security reference. Then add it here."

// TestEveryKindIsJudged fails for a new kind of record until somebody has decided what a removal does about it.
func TestEveryKindIsJudged(t *testing.T) {
	ended := []cluster.Kind{cluster.KindSession, cluster.KindAccount, cluster.KindAuthority, cluster.KindFollow}
	listed := []cluster.Kind{
		cluster.KindSwarm, cluster.KindUnlockKey, cluster.KindBackupPlace, cluster.KindSecret, cluster.KindSecretData,
		cluster.KindVariables, cluster.KindRegistryLogin, cluster.KindCredentials, cluster.KindPreviewRules,
		cluster.KindDNSZone, cluster.KindReceiver, cluster.KindOwnCertificate,
	}
	replacedByRotateKeys := []cluster.Kind{cluster.KindConsole, cluster.KindEdge, cluster.KindCertificate}
	withoutCredentials := []cluster.Kind{
		cluster.KindNode, cluster.KindService, cluster.KindTask, cluster.KindNetwork, cluster.KindClaim,
		cluster.KindConfig, cluster.KindAudit, cluster.KindVolume, cluster.KindAlert, cluster.KindAlertRule,
		cluster.KindSilence, cluster.KindNotice, cluster.KindImage, cluster.KindPolicy, cluster.KindStack,
		cluster.KindPreview, cluster.KindMaintenance, cluster.KindOperation, cluster.KindLocks,
	}

	judged := slices.Concat(ended, listed, replacedByRotateKeys, withoutCredentials)
	for _, kind := range cluster.Kinds() {
		if !slices.Contains(judged, kind) {
			t.Errorf("the kind %s is new. %s", kind, advice)
		}
	}
}

// TestEveryFieldForAccessIsJudged does the same for the records in which a new way to sign in or join would be stored.
func TestEveryFieldForAccessIsJudged(t *testing.T) {
	for record, judged := range map[reflect.Type]string{
		reflect.TypeFor[cluster.Account](): "Grants PasswordHash Invitation InvitedUntil SecondFactor CreatedBy " +
			"ExpiresAt CI CreatorAccount",
		reflect.TypeFor[cluster.Session]():   "Name OIDC Accounts EndsAt Bearer Code SiteKey",
		reflect.TypeFor[cluster.Authority](): "Cert PrivateKey CrossSigned Next KeyRotation OneTimeTokens",
		reflect.TypeFor[cluster.Console]():   "Enabled Spec ServesAPI CA RequiresSecondFactor",
	} {
		for field := range record.Fields() {
			if !slices.Contains(strings.Fields("ID Meta StateVersion "+judged), field.Name) {
				t.Errorf("the field %s.%s is new. %s", record, field.Name, advice)
			}
		}
	}
}

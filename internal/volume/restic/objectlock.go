package restic

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// S3 locks a version for one retention period from its upload, but restic writes its key file once and reuses old data
// for ever. So a lock lasts only if nothing can remove the versions whose period has ended.

const (
	// absentName is the name of no file: restic names those in its folders after their hashes.
	absentName = "shoal-probe"
	// nullVersion is the only version ID that is well-formed at every provider.
	nullVersion = "null"
	// brokenDocument is neither XML nor JSON, so no server can store it. It could take an empty body for "no rules".
	brokenDocument = "<"
)

// lockGap is a way to destroy backups in spite of the bucket's object lock.
type lockGap string

func (g lockGap) Error() string { return string(g) }

const errDeletesVersions lockGap = "the swarm's key can delete versions once their retention has ended: " +
	"deny it s3:DeleteObjectVersion"

// confirmLock returns the bucket's lock if the swarm's key cannot destroy any backup within one retention period, and
// otherwise the reason. isAnswer means that asking again would not help. It changes nothing.
func (b *s3Bucket) confirmLock(
	ctx context.Context, config objectLockConfiguration,
) (_ shoalapi.BucketSetting, isAnswer bool) {
	for _, check := range []struct {
		subject string
		run     func(context.Context) error
	}{
		{"whether the key can delete versions", b.probeVersionDeletion},
		{"whether the key can delete versions", b.probeBatchDeletion},
		{"whether the key can change the lifecycle rules", func(ctx context.Context) error {
			return b.probeChange(ctx, "lifecycle", "s3:PutLifecycleConfiguration")
		}},
		{"whether the key can change the bucket's policy", func(ctx context.Context) error {
			// A deletion cannot be probed without its effect, and would lift the denials in that policy.
			return b.probeChange(ctx, "policy", "s3:PutBucketPolicy and s3:DeleteBucketPolicy")
		}},
		{"the lifecycle rules", func(ctx context.Context) error { return b.checkLifecycle(ctx, config.countDays()) }},
	} {
		err := check.run(ctx)
		if err == nil {
			continue
		}
		if gap, ok := errors.AsType[lockGap](err); ok {
			return shoalapi.BucketSetting{State: shoalapi.BucketOff, Detail: string(gap)}, true
		}

		// Only the last check can lack a permission: the others pass when access is denied.
		setting, isAnswer := describeUnknown(err, "s3:GetLifecycleConfiguration")
		setting.Detail = "cannot check " + check.subject + ": " + setting.Detail
		return setting, isAnswer || hasS3Code(err, "InvalidArgument", "InvalidRequest", "MethodNotAllowed")
	}
	return config.describe(), true
}

// listPaths returns the paths in the bucket of these names, for the repositories of the volumes and the cluster state.
func (b *s3Bucket) listPaths(names ...string) (paths []string) {
	for _, repository := range []string{"", insideSuffix} {
		for _, name := range names {
			paths = append(paths, strings.TrimPrefix(path.Join(b.folder, repository, name), "/"))
		}
	}
	return paths
}

// listFolders returns the folders that a restore needs. A policy can treat each differently.
func (b *s3Bucket) listFolders() []string { return b.listPaths("keys", "data", "index", "snapshots") }

// probeVersionDeletion tries to delete versions that do not exist. A new probe object would prove nothing, because its
// own lock makes S3 refuse every key.
func (b *s3Bucket) probeVersionDeletion(ctx context.Context) error {
	for _, folder := range b.listFolders() {
		req := s3Request{method: http.MethodDelete, object: folder + "/" + absentName, query: "versionId=" + nullVersion}
		if err := judgeDeletion(b.send(ctx, req, nil)); err != nil {
			return err
		}
	}
	return nil
}

// judgeDeletion returns nil if the answer to the deletion of an absent version shows that the key may not do that.
func judgeDeletion(answer error) error {
	switch {
	case hasS3Code(answer, "AccessDenied"):
		return nil
	case answer == nil, hasS3Code(answer, "NoSuchKey", "NoSuchVersion"):
		return errDeletesVersions
	}
	return answer
}

// batchDeletion is the request of DeleteObjects.
type batchDeletion struct {
	XMLName xml.Name        `xml:"http://s3.amazonaws.com/doc/2006-03-01/ Delete"`
	Objects []objectVersion `xml:"Object"`
}

type objectVersion struct {
	Key     string
	Version string `xml:"VersionId"`
}

// probeBatchDeletion is like probeVersionDeletion with DeleteObjects, for which SeaweedFS 4.18 ignores a bucket policy
// that denies s3:DeleteObjectVersion.
func (b *s3Bucket) probeBatchDeletion(ctx context.Context) error {
	var batch batchDeletion
	for _, folder := range b.listFolders() {
		batch.Objects = append(batch.Objects, objectVersion{folder + "/" + absentName, nullVersion})
	}
	body, err := xml.Marshal(batch)
	if err != nil {
		return err
	}

	var result struct {
		XMLName  xml.Name  `xml:"DeleteResult"`
		Refusals []s3Error `xml:"Error"`
	}
	err = b.send(ctx, s3Request{method: http.MethodPost, query: "delete=", body: string(body)}, &result)
	switch {
	case hasS3Code(err, "AccessDenied", "NotImplemented"):
		return nil
	case err != nil:
		return err
	case len(result.Refusals) < len(batch.Objects):
		return lockGap("the provider lets the swarm's key delete versions with DeleteObjects, " +
			"once their retention has ended: deny it that request")
	}

	for _, refusal := range result.Refusals {
		refusal.status = http.StatusOK
		if err := judgeDeletion(&refusal); err != nil {
			return err
		}
	}
	return nil
}

// probeChange tries to replace a setting of the bucket with a broken document. A complaint about the document means
// that the key was not refused.
func (b *s3Bucket) probeChange(ctx context.Context, subresource, permission string) error {
	err := b.send(ctx, s3Request{method: http.MethodPut, query: subresource + "=", body: brokenDocument}, nil)
	switch {
	case hasS3Code(err, "AccessDenied", "NotImplemented"):
		return nil
	case err == nil, hasS3Code(err, "MalformedXML", "MalformedPolicy"):
		return lockGap("the swarm's key can change the bucket's " + subresource + ": deny it " + permission)
	}
	return err
}

// checkLifecycle looks for a rule that removes a file less than retentionDays after an intruder has put a delete marker
// on it, which no lock prevents. It ignores the conditions on tags, sizes and the number of newer versions, which some
// file meets or an intruder can make it meet.
func (b *s3Bucket) checkLifecycle(ctx context.Context, retentionDays int) error {
	rules, err := b.readLifecycle(ctx)
	if err != nil && !hasS3Code(err, "NotImplemented") {
		return err
	}

	for _, rule := range rules {
		switch {
		case rule.expiresFiles():
			return lockGap(dangerExpiry)
		case rule.OldVersions != nil && rule.OldVersions.NoncurrentDays < retentionDays:
			return lockGap(fmt.Sprintf("a lifecycle rule removes deleted files after %s: set its NoncurrentDays to %d",
				text.Count(rule.OldVersions.NoncurrentDays, "day"), retentionDays))
		}
	}
	return nil
}

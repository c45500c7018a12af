package proof

// An archive that reports a duplicate says only that it has some image with that SOP Instance UID. If
// Orthanc has several, the archive may have kept another one, so the report proves nothing.

// DuplicateUIDs returns the UIDs of the instances that the archive has called duplicates, by Orthanc's id.
func (v *Evidence) DuplicateUIDs() map[string]string {
	duplicates := map[string]string{}
	for id, uid := range v.uids {
		if v.some(func(uploads *Uploads) bool { return uploads.duplicates[uid] > 0 }) {
			duplicates[id] = uid
		}
	}
	return duplicates
}

// SetSharedUIDs takes those of the DuplicateUIDs that another instance in Orthanc has or had too.
func (v *Evidence) SetSharedUIDs(uids map[string]string) { v.sharedUIDs = uids }

// SharesUID reports whether an instance was one of them.
func (v *Evidence) SharesUID(id string) bool {
	_, isShared := v.sharedUIDs[id]
	return isShared
}

// HasSharedUIDs reports whether there were any.
func (v *Evidence) HasSharedUIDs() bool { return len(v.sharedUIDs) > 0 }

// HasDuplicates reports whether the archive has called any image of the candidates a duplicate.
func (v *Evidence) HasDuplicates() bool {
	return v.some(func(uploads *Uploads) bool { return len(uploads.duplicates) > 0 })
}

package testenv

// resetFileDefaults does nothing, because Windows has no umask and no temporary folder for all users.
func resetFileDefaults() {}

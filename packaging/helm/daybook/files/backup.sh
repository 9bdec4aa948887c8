# Updates the backup in DIRECTORY.
choose_member
daybook backup "$DIRECTORY"

use super::names_share_partition;

#[test]
fn a_share_partition_is_named_by_group_topic_and_partition() {
    for key in ["g:AAAAAAAAAAAAAAAAAAAAWg:0", "my group:x_0-AAAAAAAAAAAAAAAAAg:12"] {
        assert!(names_share_partition(key), "{key}");
    }
    let malformed = [
        "",
        "g",
        "g:AAAAAAAAAAAAAAAAAAAAWg",
        "g:AAAAAAAAAAAAAAAAAAAAWg:",
        "g:AAAAAAAAAAAAAAAAAAAAWg:zero",
        "g:AAAAAAAAAAAAAAAAAAAAWg:0:1",
        "g:topic:0",
        "g:AAAAAAAAAAAAAAAAAAAA+/:0",
        " :AAAAAAAAAAAAAAAAAAAAWg:0",
        ":AAAAAAAAAAAAAAAAAAAAWg:0",
    ];
    for key in malformed {
        assert!(!names_share_partition(key), "{key}");
    }
}

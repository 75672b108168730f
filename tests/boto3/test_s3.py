"""Buckets: objects, conditions, copies between regions, versions, uploads in parts."""

import pytest

from double import EAST, WEST
from errors import refused

MIB = 1024 * 1024


@pytest.fixture
def buckets(double):
    """A bucket in each of two regions, with a client for each."""
    clients = {region: double.client("s3", region) for region in (EAST, WEST)}
    clients[EAST].create_bucket(Bucket="data-east")
    clients[WEST].create_bucket(Bucket="data-west", CreateBucketConfiguration={"LocationConstraint": WEST})
    return clients


@pytest.fixture
def east(buckets):
    return buckets[EAST]


@pytest.fixture
def west(buckets):
    return buckets[WEST]


def keys(client, bucket, **more):
    return [item["Key"] for item in client.list_objects_v2(Bucket=bucket, **more).get("Contents", [])]


def content(client, bucket, key, **more):
    return client.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def test_an_object_comes_back_as_it_was_put(east):
    put = east.put_object(
        Bucket="data-east", Key="a+b c/é", Body=b"hello", ContentType="text/plain", Metadata={"owner": "ann"}, Tagging="k=v%201"
    )
    assert put["ETag"] == '"5d41402abc4b2a76b9719d911017c592"'
    result = east.get_object(Bucket="data-east", Key="a+b c/é")
    assert (result["Body"].read(), result["ContentType"], result["Metadata"]) == (b"hello", "text/plain", {"owner": "ann"})
    assert east.head_object(Bucket="data-east", Key="a+b c/é")["ContentLength"] == 5
    assert east.get_object_tagging(Bucket="data-east", Key="a+b c/é")["TagSet"] == [{"Key": "k", "Value": "v 1"}]
    assert content(east, "data-east", "a+b c/é", Range="bytes=1-2") == b"el"
    assert keys(east, "data-east") == ["a+b c/é"]
    with refused("NoSuchKey", 404):
        east.get_object(Bucket="data-east", Key="other")
    with refused("NoSuchBucket", 404):
        east.get_object(Bucket="data-none", Key="other")


def test_keys_are_listed_in_pages_in_the_order_of_their_bytes(east):
    for key in ("b", "a/2", "a/1", "Z", "é"):
        east.put_object(Bucket="data-east", Key=key, Body=b"")
    assert keys(east, "data-east") == ["Z", "a/1", "a/2", "b", "é"]
    assert keys(east, "data-east", Prefix="a/") == ["a/1", "a/2"]
    assert keys(east, "data-east", Prefix="a/", StartAfter="a/1") == ["a/2"]
    page = east.list_objects_v2(Bucket="data-east", MaxKeys=2)
    assert page["IsTruncated"] and [item["Key"] for item in page["Contents"]] == ["Z", "a/1"]
    assert keys(east, "data-east", ContinuationToken=page["NextContinuationToken"]) == ["a/2", "b", "é"]


def test_a_write_on_a_condition_happens_only_if_it_holds(east):
    first = east.put_object(Bucket="data-east", Key="a", Body=b"1", IfNoneMatch="*")["ETag"]
    with refused("PreconditionFailed", 412):
        east.put_object(Bucket="data-east", Key="a", Body=b"2", IfNoneMatch="*")
    second = east.put_object(Bucket="data-east", Key="a", Body=b"2", IfMatch=first)["ETag"]
    with refused("PreconditionFailed", 412):
        east.delete_object(Bucket="data-east", Key="a", IfMatch=first)
    east.delete_object(Bucket="data-east", Key="a", IfMatch=second)
    assert keys(east, "data-east") == []


def test_an_object_is_copied_from_another_region_with_what_belongs_to_it(east, west):
    etag = east.put_object(Bucket="data-east", Key="a b", Body=b"1", Metadata={"owner": "ann"}, Tagging="k=v")["ETag"]
    source = {"Bucket": "data-east", "Key": "a b"}
    copied = west.copy_object(Bucket="data-west", Key="a b", CopySource=source, CopySourceIfMatch=etag, IfNoneMatch="*")
    assert copied["CopyObjectResult"]["ETag"] == etag
    assert west.head_object(Bucket="data-west", Key="a b")["Metadata"] == {"owner": "ann"}
    assert west.get_object_tagging(Bucket="data-west", Key="a b")["TagSet"] == [{"Key": "k", "Value": "v"}]
    for condition in ({"IfNoneMatch": "*"}, {"IfMatch": '"0"'}, {"CopySourceIfMatch": '"0"'}):
        with refused("PreconditionFailed", 412):
            west.copy_object(Bucket="data-west", Key="a b", CopySource=source, **condition)


def test_a_kms_key_is_one_of_the_bucket_s_region(east, west):
    east.put_object(Bucket="data-east", Key="a", Body=b"1")
    source, encrypted = {"Bucket": "data-east", "Key": "a"}, {"ServerSideEncryption": "aws:kms"}
    arn = "arn:aws:kms:{}:123456789012:key/1"
    with refused("KMS.NotFoundException", 400):
        west.copy_object(Bucket="data-west", Key="a", CopySource=source, SSEKMSKeyId=arn.format(EAST), **encrypted)
    copied = west.copy_object(Bucket="data-west", Key="a", CopySource=source, SSEKMSKeyId=arn.format(WEST), **encrypted)
    assert copied["SSEKMSKeyId"] == arn.format(WEST)
    assert copied["CopyObjectResult"]["ETag"] != east.head_object(Bucket="data-east", Key="a")["ETag"], "it is no hash now"


def test_versions_stay_behind_the_current_one(east):
    east.put_bucket_versioning(Bucket="data-east", VersioningConfiguration={"Status": "Enabled"})
    assert east.get_bucket_versioning(Bucket="data-east")["Status"] == "Enabled"
    old = east.put_object(Bucket="data-east", Key="a", Body=b"1")["VersionId"]
    east.put_object(Bucket="data-east", Key="a", Body=b"2")
    assert east.delete_object(Bucket="data-east", Key="a")["DeleteMarker"]
    assert keys(east, "data-east") == []
    assert content(east, "data-east", "a", VersionId=old) == b"1"
    listed = east.list_object_versions(Bucket="data-east")
    assert len(listed["Versions"]) == 2 and listed["DeleteMarkers"][0]["IsLatest"]


def test_an_object_arrives_in_parts(east, west):
    part = b"x" * (5 * MIB)
    started = east.create_multipart_upload(Bucket="data-east", Key="a", Metadata={"owner": "ann"})["UploadId"]
    of = {"Bucket": "data-east", "Key": "a", "UploadId": started}
    parts = [
        {"PartNumber": number, "ETag": east.upload_part(Body=body, PartNumber=number, **of)["ETag"]}
        for number, body in ((1, part), (2, b"end"))
    ]
    assert keys(east, "data-east") == []
    whole = east.complete_multipart_upload(MultipartUpload={"Parts": parts}, **of)["ETag"]
    assert whole.endswith('-2"') and east.head_object(Bucket="data-east", Key="a")["Metadata"] == {"owner": "ann"}

    started = west.create_multipart_upload(Bucket="data-west", Key="a")["UploadId"]
    of = {"Bucket": "data-west", "Key": "a", "UploadId": started}
    source = {"Bucket": "data-east", "Key": "a"}
    ranges = (f"bytes=0-{5 * MIB - 1}", f"bytes={5 * MIB}-{5 * MIB + 2}")
    parts = [
        {
            "PartNumber": number,
            "ETag": west.upload_part_copy(CopySource=source, CopySourceRange=bytes_of, PartNumber=number, **of)["CopyPartResult"]["ETag"],
        }
        for number, bytes_of in enumerate(ranges, 1)
    ]
    west.complete_multipart_upload(MultipartUpload={"Parts": parts}, **of)
    assert content(west, "data-west", "a", Range=f"bytes={5 * MIB - 1}-{5 * MIB + 2}") == b"xend"
    started = west.create_multipart_upload(Bucket="data-west", Key="b")["UploadId"]
    assert [item["Key"] for item in west.list_multipart_uploads(Bucket="data-west")["Uploads"]] == ["b"]
    west.abort_multipart_upload(Bucket="data-west", Key="b", UploadId=started)
    with refused("NoSuchUpload", 404):
        west.abort_multipart_upload(Bucket="data-west", Key="b", UploadId=started)


def test_a_bucket_names_its_region_and_there_is_one_of_each_name(east, west):
    assert west.head_bucket(Bucket="data-west")["BucketRegion"] == WEST
    assert east.get_bucket_location(Bucket="data-east")["LocationConstraint"] is None
    with refused("BucketAlreadyOwnedByYou", 409):
        east.create_bucket(Bucket="data-west")


def test_a_copy_needs_to_read_the_source(double, east, west):
    east.put_object(Bucket="data-east", Key="a", Body=b"1")
    allow = {"Effect": "Allow", "Action": ["s3:PutObject"], "Resource": "*"}
    double.control("POST", "policies/test", {"Version": "2012-10-17", "Statement": [allow]})
    with refused("AccessDenied", 403, contains="s3:GetObject"):
        west.copy_object(Bucket="data-west", Key="a", CopySource={"Bucket": "data-east", "Key": "a"})
